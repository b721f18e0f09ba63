package e2e

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/cmd/chancery/extensions"
	"github.com/chancery-project/chancery/deploy/bootstrap"
	"github.com/chancery-project/chancery/kube/dependents"
	"github.com/chancery-project/chancery/test/apiserver/serverpod"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// upgradeHook is the check that `helm upgrade` runs first, with the permissions that the chart gives it.
type upgradeHook struct {
	t          *testing.T
	kubeconfig string
	plan       *dependents.Plan
}

// newUpgradeHook makes a running server look like the one server of a release with the mesh, in the namespace default.
func newUpgradeHook(t *testing.T, k *Kube, s *Server) *upgradeHook {
	rendered, err := exec.Command(Tool(t, "kubernetes/bin/helm"), "template", "chancery",
		filepath.Join(repoRoot(t), "deploy/helm/chancery"), "-n", "default", "--kube-version", "1.34.0",
		"--set", "image=chancery,mesh.enabled=true,server.replicas=1",
		"-s", "templates/prepare.yaml", "-s", "templates/server.yaml").Output()
	check(t, err)
	decode := func(kind string, into any) {
		for object := range strings.SplitSeq(string(rendered), "\n---\n") {
			if strings.Contains(object, "\nkind: "+kind+"\n") {
				check(t, yaml.Unmarshal([]byte(object), into))
				return
			}
		}
		t.Fatalf("the chart has no %s", kind)
	}
	var role rbacv1.ClusterRole
	var job batchv1.Job
	var servers appsv1.StatefulSet
	var config corev1.ConfigMap
	decode("ClusterRole", &role)
	decode("Job", &job)
	decode("StatefulSet", &servers)
	decode("ConfigMap", &config)
	pkitest.Must(k.Client.AppsV1().StatefulSets("default").Create(t.Context(), &servers, metav1.CreateOptions{}))
	pkitest.Must(k.Client.CoreV1().ConfigMaps("default").Create(t.Context(), &config, metav1.CreateOptions{}))
	serverpod.Create(t, k.Server, "chancery-0", readFile(t, s.Roots), s.yaml.AdminListen)
	env := job.Spec.Template.Spec.Containers[0].Env
	return &upgradeHook{
		t, k.KubeconfigFor(t, "default", "prepare", role.Rules...),
		pkitest.Must(dependents.ParsePlan(env[len(env)-1].Value)),
	}
}

// expect waits until the hook prints a text, and returns its output.
func (h *upgradeHook) expect(passes bool, want string) string {
	h.t.Helper()
	var out strings.Builder
	Eventually(h.t, waitTimeout, "the hook's verdict", func() error {
		out.Reset()
		err := bootstrap.Guard(h.t.Context(), h.kubeconfig, "upgrade", h.plan, extensions.Chart(), &out)
		if (err == nil) != passes || !regexp.MustCompile(want).MatchString(out.String()) {
			return fmt.Errorf("%v; want %q in:\n%s", err, want, &out)
		}
		return nil
	})
	return out.String()
}

// A proxy with Envoy 1.36 runs under the last release, and holds back `helm upgrade`. After a forced upgrade it is
// refused, but keeps serving, and still gets certificates and policies.
func TestAnOutdatedProxyIsRefused(t *testing.T) {
	t.Parallel()
	skipShort(t)
	released := releasedBinary(t)
	Tool(t, process.OldestEnvoy)
	outside := newPodNetwork(t)
	k := StartKube(t)
	k.EnsureNamespace(t, "shop")
	cluster := k.Cluster(k.AdminKubeconfig)
	policies := t.TempDir()
	s := writeServer(t, serverYAML{
		Clusters: []clusterYAML{cluster}, Policy: map[string]any{"files": []string{policies}},
		Mesh:        map[string]any{"clusters": []map[string]string{{"name": cluster.Name}}},
		AdminListen: process.FreeAddr(t), KubernetesAdmins: map[string]string{"cluster": cluster.Name},
	})
	s.binary = released
	mustRunBinary(t, released, "authority", "init", "-c", s.Config)
	s.Start(t)
	s.WaitReady(t)
	hook := newUpgradeHook(t, k, s)

	// Neither a current proxy nor a user's own old Envoy holds the upgrade back.
	current := outside.startPodWith(k, s, "shop", "current", "node-a", "10.231.0.2",
		podOptions{binary: released, envoyFlags: drainSoon})
	own := k.RunPod(t, "shop", "own", "own", "node-a")
	ownAgent := StartAgent(t, s, AgentConfig{
		Pod: own, Token: k.BoundToken(t, own, time.Hour, audience), TTL: time.Hour, Binary: released,
	})
	oldEnvoy(t, EnvoyConfig{
		Name: "own", SDSSocket: ownAgent.Socket, PeerURI: current.SPIFFEID(trustDomain), Upstream: StartEcho(t),
	}).WaitReady(t)
	current.awaitDrained()
	hook.expect(true, "^No feature in use is removed")

	old := outside.startPodWith(k, s, "shop", "old", "node-a", "10.231.0.3",
		podOptions{binary: released, envoy: process.OldestEnvoy})
	urls := map[*netPod]string{}
	for _, p := range []*netPod{current, old} {
		p.serve(8080, func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "hello") })
		urls[p] = exposePort(t, k, p, p.Name, "http", 8080, corev1.ServiceInternalTrafficPolicyCluster)
	}
	current.expect(old.envoy, urls[old], "hello")
	old.expect(old.envoy, urls[current], "hello")
	plaintext := "http://" + old.addr + ":8080/"
	outside.expect(old.envoy, plaintext, "hello")

	workload := "shop/" + pkitest.Must(os.Hostname()) // which is the pod's name to a sidecar agent
	refusal := hook.expect(false, "Envoy before 1.40.*used by "+workload+"\n.*restart those proxies")
	listed := mustRunBinary(t, released, "revoke", "list", "-c", s.Config) // as the upgrade steps say
	t.Logf("the hook prints:\n%s\nthe release lists:\n%s", refusal, listed)
	if lines := regexp.MustCompile(".*needs Envoy 1.40").FindAllString(listed, -1); len(lines) != 1 ||
		!strings.Contains(lines[0], "/ns/shop/sa/old") {
		t.Errorf("the release lists %q", lines)
	}
	hook.plan.Force = regexp.MustCompile(`force=([\w-]+)`).FindStringSubmatch(refusal)[1]
	hook.expect(true, "The value force accepts this")
	hook.plan.Force = ""
	check(t, s.Stop(t, waitTimeout))
	hook.expect(true, "Not all proxies' versions were checked")

	s.binary = ""
	s.Start(t)
	s.WaitReady(t)
	held := holdHTTP(t, old.netns, strings.Trim(strings.TrimPrefix(urls[current], "http:"), "/"), "current")
	stop := current.keepCalling("hello", urls[old])
	for _, p := range []*netPod{old, current} {
		p.agent.Kill()
		p.agent.binary = ""
		p.agent.Start(t)
	}
	const reason = "Envoy 1.36 is too old; restart the proxy with Envoy 1.40 or later"
	old.envoy.WaitLog(t, waitTimeout, "Chancery cannot configure this proxy: "+reason)
	current.awaitDrained()

	outside.serve(9090, func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "passed through") })
	unknown := make(chan string, 1)
	go func() { unknown <- old.get("http://" + podGateway + ":9090/") }()

	issuer := old.issuerInUse()
	MustRun(t, "rotate", "start", "--issuer", "--now", "-c", s.Config)
	Eventually(t, waitTimeout, "the refused proxy has a new certificate", func() error {
		if bytes.Equal(old.issuerInUse(), issuer) {
			return errors.New(MustRun(t, "rotate", "status", "-c", s.Config))
		}
		return nil
	})
	names := regexp.MustCompile(`^are too old: agent \S+/sa/old at \S+ the proxy of ` + workload + " is refused: " + reason)
	Eventually(t, waitTimeout, "status is critical", func() error {
		out, _, _ := Run(t, "", "status", "-o", "json", "-c", s.Config)
		var status struct {
			Findings []struct{ ID, Severity, Problem, Remedy string }
		}
		check(t, json.Unmarshal([]byte(out), &status))
		for _, f := range status.Findings {
			if f.ID == "proxy.outdated" && f.Severity == "critical" && strings.Contains(f.Remedy, "proxyImage") &&
				names.MatchString(f.Problem) {
				return nil
			}
		}
		return errors.New(out)
	})
	for pod, want := range map[*netPod]bool{old: true, current: false} {
		out, _, _ := Run(t, "", "why", "shop/"+pod.Name, "-o", "json", "-c", s.Config)
		if strings.Contains(out, reason) != want {
			t.Errorf("why for %s:\n%s", pod.Name, out)
		}
	}
	hook.expect(false, "used by "+workload+"\n")
	held("the refusal")
	stop()
	if n := strings.Count(old.agent.Log(), reason); n != 1 {
		t.Errorf("the agent has logged the refusal %d times", n)
	}

	// It enforces STRICT and a new policy, although its listeners stay as they are.
	writeFile(t, filepath.Join(policies, "new.yaml"), `
{apiVersion: security.istio.io/v1, kind: PeerAuthentication, metadata: {name: default, namespace: shop},
 spec: {mtls: {mode: STRICT}}}
---
{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: admin, namespace: shop},
 spec: {action: DENY, rules: [{to: [{operation: {ports: ["8080"], paths: [/admin]}}]}]}}`, 0o644)
	outside.expect(old.envoy, plaintext, "403")
	current.expect(old.envoy, strings.TrimSuffix(urls[old], "/")+"/admin", "403")
	current.expect(old.envoy, urls[old], "hello")
	if got := <-unknown; got != "closed" && got != "timeout" {
		t.Errorf("a call to an address that the proxy cannot look up gets %q", got)
	}
}
