package admission

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/test/installation"
	"github.com/chancery-project/chancery/test/process"
)

const timeout = process.Timeout

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// render returns the chart's manifests, or only those of the given templates.
func render(t *testing.T, values string, templates ...string) string {
	t.Helper()
	flags := []string{"--no-hooks", "--set", "stateNamespace=kube-public," + values}
	for _, name := range templates {
		flags = append(flags, "-s", "templates/"+name+".yaml")
	}
	return installation.HelmTemplate(t, "default", flags...).Must()
}

// webhookCluster is an API server with the chart's CRDs and webhooks, and a server with the chart's permissions.
type webhookCluster struct {
	installation.Cluster
	metrics string
	server  *process.Process
}

func newWebhookCluster(t *testing.T) *webhookCluster {
	k := &webhookCluster{Cluster: installation.NewCluster(t), metrics: process.FreeAddr(t)}
	hook := process.FreeAddr(t)
	injection := process.FreeAddr(t)
	manifests := render(t, "mesh.enabled=true,mesh.installCRDs=true,kuma.installCRDs=true,mesh.config.kuma.mode=report",
		"rbac", "mesh-crds", "kuma", "webhook", "injection", "injection-warnings")
	// Services do not route here.
	manifests = strings.ReplaceAll(manifests, `service: {namespace: "default", name: chancery-policy, path: /validate}`,
		"url: https://"+strings.Replace(hook, "127.0.0.1", "localhost", 1)+"/validate")
	manifests = strings.ReplaceAll(manifests, `service: {namespace: "default", name: chancery-inject, path: /inject}`,
		"url: https://"+strings.Replace(injection, "127.0.0.1", "localhost", 1)+"/inject")
	k.Create(t, manifests)
	k.Kubectl(t, "wait", "--for", "condition=Established", "crd", "--all").Must()
	k.WriteServerKubeconfig(t, "default")
	k.Write(t, "server.yaml", fmt.Sprintf(`
trustDomain: cluster.local
listen: 127.0.0.1:0
metrics: %s
serverNames: [localhost]
state: {sqlite: state.db}
auditLog: audit.jsonl
clusters: [{name: c, issuer: %q, audiences: [chancery], kubeconfig: kubeconfig}]
policy: {clusters: [{name: c, status: none}], pathNormalization: "", webhook: {listen: %q}}
mesh:
  passthrough:
  clusters: [{name: c}]
  kuma: {mode: report}
  enforceRegistryOnly: false
  injection: {listen: %q, pod: {image: chancery, proxyImage: "envoy:1", capture: node, limits: {memory: 512Mi}}}
`, k.metrics, k.Issuer, hook, injection))
	k.InitAuthority(t)
	return k
}

const ownsCRDs = "CHANCERY_OWNS_MESH_CRDS"

// restart starts the server until t ends, after stopping any earlier one, and waits for its registry.
func (k *webhookCluster) restart(t *testing.T) {
	if k.server != nil {
		k.server.Kill()
	}
	owner := k.Installation
	owner.Env = []string{ownsCRDs + "=true"}
	k.server = owner.Start(t, "server", "server.yaml")
	k.awaitStatus(t, "mesh", "services with", true)
}

// awaitStatus waits until the status of a command group contains a text, or no longer does.
func (k *webhookCluster) awaitStatus(t *testing.T, group, text string, want bool) {
	t.Helper()
	process.Eventually(t, timeout, fmt.Sprintf("%s status has %q: %t", group, text, want), func() error {
		if out, _ := k.Admin(t, group, "status").CombinedOutput(); strings.Contains(out, text) != want {
			return fmt.Errorf("it is %.2000s", out)
		}
		return nil
	})
}

// awaitEvent waits until an object has no repeated Events, and one whose "REASON: MESSAGE" contains text.
func (k *webhookCluster) awaitEvent(t *testing.T, kind, name, text string) {
	t.Helper()
	process.Eventually(t, timeout, kind+" "+name+" has an Event with "+text, func() error {
		list, err := k.Client.CoreV1().Events("default").List(t.Context(), metav1.ListOptions{
			FieldSelector: "involvedObject.kind=" + kind + ",involvedObject.name=" + name + ",involvedObject.uid!=",
		})
		check(t, err)
		var all []string // secure naming and the registry each report a ServiceEntry, but nothing is repeated
		for _, e := range list.Items {
			all = append(all, e.Reason+": "+e.Message)
		}
		slices.Sort(all)
		if !strings.Contains(strings.Join(all, "\n"), text) || len(slices.Compact(slices.Clone(all))) < len(all) {
			return fmt.Errorf("it has %q", all)
		}
		return nil
	})
}

// watches counts the API server's open watches by resource.
func (k *webhookCluster) watches(t *testing.T) map[string]int {
	counts := map[string]int{}
	gauge := regexp.MustCompile(`(?m)^apiserver_longrunning_requests{.*,resource="(\w+)".*verb="WATCH".* (\d+)$`)
	for _, match := range gauge.FindAllStringSubmatch(k.Kubectl(t, "get", "--raw", "/metrics").Must(), -1) {
		n, _ := strconv.Atoi(match[2])
		counts[match[1]] += n
	}
	return counts
}
