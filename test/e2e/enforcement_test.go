package e2e

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// awaitOutput waits until a command's output has a text, or no longer has it. Lines may be wrapped anywhere.
func (s *Server) awaitOutput(t *testing.T, command, text string, present bool) {
	t.Helper()
	Eventually(t, waitTimeout, fmt.Sprintf("`%s` prints %q: %t", command, text, present), func() error {
		out, stderr, _ := Run(t, "", append(strings.Fields(command), "-c", s.Config)...)
		if out == "" || strings.Contains(strings.Join(strings.Fields(out), " "), text) != present {
			time.Sleep(200 * time.Millisecond) // each check starts a process
			return errors.New(out + stderr)
		}
		return nil
	})
}

func TestRevocationNamesWhatToRestart(t *testing.T) {
	skipShort(t)
	t.Parallel()
	s, token, pods := startNodeAgentServer(t, nil, "web")
	id := pods[0].SPIFFEID(trustDomain)
	node := pods[0].Node
	restart := fmt.Sprintf("restart 1 ztunnel pod (%s/ztunnel on node Kubernetes/%s)", pods[0].Namespace, node)
	request := func() {
		_, err := Ask{Token: token, Identity: id}.Create(t.Context(), s.Dial(t))
		check(t, err)
	}
	run := func(args ...string) string { return MustRun(t, append(args, "-c", s.Config)...) }

	request()
	mustMention(t, run("revoke", "--node", node, "--dry-run"), restart)
	if out := run("revoke", "--node", "another", "--dry-run"); strings.Contains(out, "restart") {
		t.Errorf("another node's revocation needs no restart:\n%s", out)
	}
	mustMention(t, run("revoke", "--node", node), restart)
	s.awaitOutput(t, "status", restart, true)
	s.awaitOutput(t, "status", "revocation.unenforced", true) // no CRLs are published
	request()
	s.awaitOutput(t, "status", restart, false)

	mustMention(t, run("revoke", id), "after `chancery restore`, "+restart)
	s.awaitOutput(t, "status", restart, false) // it would get no certificate
	mustMention(t, run("restore", id), restart)
	SharedKube(t).DeletePod(t, Pod{Namespace: pods[0].Namespace, Name: "ztunnel"})
	s.awaitOutput(t, "status", restart, false)
}

// This is the state after a rollback has turned the mesh off, and one workload has restarted.
func TestPodsThatLostTheMeshAreReported(t *testing.T) {
	skipShort(t)
	t.Parallel()
	k := SharedKube(t)
	ns := k.Namespace(t, "guarded")
	policies := filepath.Join(t.TempDir(), "policies.yaml")
	patch := func(pod, patch string, subresource ...string) {
		_, err := k.Client.CoreV1().Pods(ns).Patch(t.Context(), pod, types.MergePatchType, []byte(patch),
			metav1.PatchOptions{}, subresource...)
		check(t, err)
	}
	web := k.RunPod(t, ns, "web", "web", ns)
	patch("web", `{"status": {"podIP": "192.0.2.77", "podIPs": [{"ip": "192.0.2.77"}]}}`, "status")
	writeFile(t, policies, `{apiVersion: security.istio.io/v1, kind: PeerAuthentication,
metadata: {name: default, namespace: `+ns+`}, spec: {mtls: {mode: STRICT}}}`, 0o600)
	s := NewServer(t, serverYAML{
		Clusters: []clusterYAML{k.Cluster(k.ServerKubeconfig(t))}, Policy: map[string]any{"files": []string{policies}},
	})
	s.Start(t)
	s.WaitReady(t)
	gap := "not enforced for 1 pod without a proxy (" + ns + "/web)"
	for _, command := range []string{"status", "doctor", "policy status"} {
		s.awaitOutput(t, command, gap, true)
	}
	s.awaitOutput(t, "why "+ns+"/web", "default: not enforced for pods without a proxy", true)
	k.DeletePod(t, web)
	s.awaitOutput(t, "status", "policy.unenforced", false)

	own := StartKube(t) // an injected pod would be a finding for every server of the shared cluster
	own.EnsureNamespace(t, ns)
	k = own
	k.RunPod(t, ns, "client", "client", ns)
	patch("client", `{"metadata": {"labels": {"chancery.dev/capture": "node"}}}`)
	s = StartServer(t, k.Cluster(k.ServerKubeconfig(t)))
	s.awaitOutput(t, "status", "has no `mesh`, and there is 1 pod with an injected Envoy ("+ns+"/client)", true)
}

// A cluster has pods without a proxy that no policy is meant for, such as Chancery's own. They are no finding.
func TestOnlyUnprotectedPodsOfTheMeshAreFindings(t *testing.T) {
	skipShort(t)
	t.Parallel()
	c := startScopeCluster(t, "c1", 10)
	policies := filepath.Join(t.TempDir(), "policies.yaml")
	run := func(namespace, name, labels, ip string) {
		c.EnsureNamespace(t, namespace)
		c.RunPod(t, namespace, name, name, "c1")
		patch := fmt.Appendf(nil, `{"metadata": {"labels": {%s}}, "status": {"podIP": %q, "podIPs": [{"ip": %[2]q}]}}`,
			labels, ip)
		_, err := c.Client.CoreV1().Pods(namespace).Patch(t.Context(), name, types.MergePatchType, patch,
			metav1.PatchOptions{}, "status")
		check(t, err)
	}
	run("chancery", "chancery-0", "", "192.0.2.20")
	run("shop", "backup", `"istio.io/dataplane-mode": "none"`, "192.0.2.21")
	writeFile(t, policies, `{apiVersion: security.istio.io/v1, kind: PeerAuthentication,
metadata: {name: default, namespace: istio-system}, spec: {mtls: {mode: STRICT}}}`, 0o600)
	s := NewServer(t, serverYAML{
		Clusters: []clusterYAML{c.config(t)}, Policy: map[string]any{"files": []string{policies}},
		Mesh: map[string]any{"clusters": []map[string]string{{"name": "c1"}}, "ztunnel": struct{}{}},
	})
	s.Start(t)
	s.WaitReady(t)
	s.awaitOutput(t, "policy status", "2 pods without a proxy (chancery/chancery-0, shop/backup)", true)
	s.awaitOutput(t, "policy status", "unconfirmed for 2 pods with ztunnel", true) // none is connected
	s.awaitOutput(t, "status", "No problems found", true)

	run("shop", "local", "", "192.0.2.22")
	s.awaitOutput(t, "status", "not enforced for 1 pod without a proxy (shop/local)", true)
	_, err := c.Client.DiscoveryV1().EndpointSlices("shop").Create(t.Context(), &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Name: "local", Labels: map[string]string{discoveryv1.LabelServiceName: "local"}},
		AddressType: discoveryv1.AddressTypeIPv4, Ports: []discoveryv1.EndpointPort{{Port: new(int32(80))}},
		Endpoints: []discoveryv1.Endpoint{{
			Addresses: []string{"192.0.2.22"}, TargetRef: &corev1.ObjectReference{Kind: "Pod", Name: "local"},
		}},
	}, metav1.CreateOptions{})
	check(t, err)
	s.awaitOutput(t, "why --from shop/backup --to shop/local", "istio-system/default: not enforced for pods without", true)
}
