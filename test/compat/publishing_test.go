package compat

import (
	"fmt"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	applycore "k8s.io/client-go/applyconfigurations/core/v1"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

// The objects that the release has published name its first trust domain as their manager.
func TestPublishedRootsSurviveAMigration(t *testing.T) {
	t.Parallel()
	old, now := newSite(t)
	cluster := newPublishedRoots(old)
	old.run("authority init" + c)
	server := old.startServer()
	restart := func(as site, from, to string) {
		old.stop(server)
		as.replace("server.yaml", "trustDomain: "+from, "trustDomain: "+to)
		server = as.startServer()
	}
	finish := func(as site, command string) {
		as.await(command + " --now" + c)
		as.run("rotate status -w" + c)
	}
	finish(old, "trust migrate start --to b.example")
	cluster.awaitCurrent(old)

	restart(old, parts.TrustDomain, "b.example")
	if process.Full() {
		finish(old, "rotate start --root")
		cluster.awaitCurrent(old)
	}
	old.stop(server)
	cluster.giveAway("kube-system")
	cluster.giveAway("kube-public")
	server = now.startServer()
	cluster.awaitCurrent(now)
	now.await("rotate start --root --now" + c)
	now.await("rotate status"+c, "1 ConfigMap does not have the new roots yet: kube-system/chancery-roots")
	now.eventually("status", func() (string, error) { return now.report("status" + c) },
		"(kube-system/chancery-roots), which holds", "(kube-public/chancery-roots), which does not hold")
	if !process.Full() {
		return
	}
	cluster.remove("kube-system")
	now.run("rotate status -w" + c)
	cluster.awaitCurrent(now)

	restart(old, "b.example", "b.example") // a rollback
	finish(old, "rotate start --root")
	cluster.awaitCurrent(old)
	restart(now, "b.example", parts.TrustDomain)
	restart(now, parts.TrustDomain, "b.example")
	for _, step := range [][2]string{{"b.example", "c.example"}, {"c.example", parts.TrustDomain}} {
		finish(now, "trust migrate start --to "+step[1])
		restart(now, step[0], step[1])
		finish(now, "rotate start --root")
		cluster.awaitCurrent(now)
	}
}

// publishedRoots is a cluster in which a server publishes. Its node agents are in kube-system.
type publishedRoots struct {
	t   *testing.T
	api *apiserver.Server
}

func newPublishedRoots(s site) publishedRoots {
	api, err := apiserver.Launch(apiserver.Config{
		Dir: s.TempDir(), APIServer: process.Tool(s, "kube-apiserver"), Etcd: process.Tool(s, "etcd"),
		Args: []string{"--runtime-config=certificates.k8s.io/v1beta1=true"},
	})
	check(s.T, err)
	s.Cleanup(api.Stop)
	s.configureServer("server", sqlite, fmt.Sprintf(`clusters: [{name: k, issuer: %q, audiences: [chancery],
  kubeconfig: %q, nodeAgents: [kube-system/agent]}], publishing: {kubeletSync: 1s, reread: 0s,
  configMaps: {istio: true}, clusterTrustBundle: {signerName: chancery.dev/workload, canaryLead: 0s}}`,
		api.Issuer, api.AdminKubeconfig))
	return publishedRoots{s.T, api}
}

// awaitCurrent waits until an object of each kind has the server's roots.
func (p publishedRoots) awaitCurrent(s site) {
	p.t.Helper()
	process.Eventually(p.t, timeout, "the roots are published", func() error {
		ctx := p.t.Context()
		want := s.read("roots.pem")
		for name, key := range map[string]string{"chancery-roots": "roots.pem", "istio-ca-root-cert": "root-cert.pem"} {
			m, err := p.api.Client.CoreV1().ConfigMaps("default").Get(ctx, name, metav1.GetOptions{})
			if err != nil || m.Data[key] != want {
				return fmt.Errorf("%s is stale (%v)", name, err)
			}
		}
		bundles := p.api.Client.CertificatesV1beta1().ClusterTrustBundles()
		b, err := bundles.Get(ctx, "chancery.dev:workload:live", metav1.GetOptions{})
		if err != nil || b.Spec.TrustBundle != want {
			return fmt.Errorf("the ClusterTrustBundle is stale (%v)", err)
		}
		return nil
	})
}

func (p publishedRoots) remove(namespace string) {
	maps := p.api.Client.CoreV1().ConfigMaps(namespace)
	check(p.t, maps.Delete(p.t.Context(), "chancery-roots", metav1.DeleteOptions{}))
}

// giveAway replaces a ConfigMap with that of another CA, which has the server's first trust domain.
func (p publishedRoots) giveAway(namespace string) {
	p.remove(namespace)
	theirs := applycore.ConfigMap("chancery-roots", namespace).
		WithData(map[string]string{"roots.pem": "theirs", "roots.pem.pin": "0123"})
	_, err := p.api.Client.CoreV1().ConfigMaps(namespace).
		Apply(p.t.Context(), theirs, metav1.ApplyOptions{FieldManager: "chancery-" + parts.TrustDomain})
	check(p.t, err)
}
