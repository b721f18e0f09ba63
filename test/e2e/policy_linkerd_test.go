package e2e

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"
)

const linkerdObjects = `
apiVersion: policy.linkerd.io/v1beta3
kind: Server
metadata: {name: web}
spec: {podSelector: {matchLabels: {app: web}}, port: 8080}
---
apiVersion: policy.linkerd.io/v1alpha1
kind: AuthorizationPolicy
metadata: {name: clerk}
spec:
  targetRef: {group: policy.linkerd.io, kind: Server, name: web}
  requiredAuthenticationRefs: [{kind: ServiceAccount, name: linkerd-clerk}]
`

const linkerdRoute = `
apiVersion: policy.linkerd.io/v1beta3
kind: HTTPRoute
metadata: {name: api}
spec: {parentRefs: [{kind: Server, name: web}], rules: [{matches: [{path: {value: /api}}]}]}
`

// TestLinkerdPoliciesOnEnvoy follows a pod's annotation and Linkerd's objects from a server, through an agent, to
// real Envoys.
func TestLinkerdPoliciesOnEnvoy(t *testing.T) {
	t.Parallel()
	host, _ := os.Hostname() // a sidecar agent's pod has its name
	if len(validation.IsDNS1123Subdomain(host)) > 0 {
		t.Skipf("the host name %q cannot be a pod's", host)
	}
	k := SharedKube(t)
	k.EnsureNamespace(t, "linkerd-envoy")
	m := &manifestMesh{dir: t.TempDir(), echo: StartEcho(t), callers: map[string]*tls.Config{}}
	m.server = NewServer(t, serverYAML{
		Clusters: []clusterYAML{k.Cluster(k.ServerKubeconfig(t, rbacv1.PolicyRule{
			APIGroups: []string{""}, Resources: []string{"namespaces"}, Verbs: []string{"list", "watch"},
		}))},
		Policy:  map[string]any{"files": []string{m.dir}, "defaultNamespace": "linkerd-envoy"},
		Linkerd: map[string]any{"listen": "127.0.0.1:0", "identityDomain": "mesh.example"},
	})
	m.server.Start(t)
	m.server.WaitReady(t)
	start := func(pod Pod, labels any) *Agent {
		a := StartAgent(t, m.server, AgentConfig{
			Pod: pod, Token: k.BoundToken(t, pod, time.Hour, audience), TTL: time.Hour, Labels: labels,
		})
		Eventually(t, waitTimeout, "an SVID", func() error { _, err := a.Leaf(t); return err })
		return a
	}
	for _, name := range []string{"linkerd-clerk", "linkerd-guest"} {
		m.callers[name] = start(k.RunPod(t, "linkerd-envoy", name, name, "node-a"), nil).client(t)
	}
	web := k.RunPod(t, "linkerd-envoy", "web", host, "node-a")
	current := start(web, map[string]string{"app": "web"})
	at := m.envoy(t, "envoy", current, 100, "")
	all := []string{at["ecds"], at["authz"]}
	m.expectRemote(t, all, "linkerd-guest", "/", http.StatusOK)

	patch := `{"metadata": {"annotations": {"config.linkerd.io/default-inbound-policy": "deny"}}}`
	if _, err := k.Client.CoreV1().Pods(web.Namespace).Patch(t.Context(), web.Name, types.MergePatchType,
		[]byte(patch), metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
	m.expectRemote(t, all, "linkerd-clerk", "/", http.StatusForbidden)

	// The ext_authz listener reports its own port, which needs a second Server.
	_, authzPort, _ := net.SplitHostPort(at["authz"])
	second := strings.NewReplacer("name: web}", "name: web2}", "name: clerk", "name: clerk2", "8080", authzPort)
	writeFile(t, filepath.Join(m.dir, "a.yaml"), linkerdObjects+"---"+second.Replace(linkerdObjects), 0o600)
	m.expectRemote(t, all, "linkerd-clerk", "/", http.StatusOK)
	m.expectRemote(t, all, "linkerd-guest", "/", http.StatusForbidden)
	if out := MustRun(t, "policy", "explain", "--admin", filepath.Join(m.server.Dir, "admin.sock"), "--to", "linkerd-envoy/web:8080", "--from",
		"linkerd-clerk.linkerd-envoy.serviceaccount.identity.linkerd.mesh.example"); !strings.HasPrefix(out, "allowed") {
		t.Errorf("explain does not use the server's settings:\n%s", out)
	}

	writeFile(t, filepath.Join(m.dir, "b.yaml"),
		strings.Replace(linkerdRoute, "name: web}", "name: web}, {kind: Server, name: web2}", 1), 0o600)
	m.expectRemote(t, all, "linkerd-clerk", "/", http.StatusForbidden)
	m.expectRemote(t, all, "linkerd-clerk", "/api", http.StatusOK)
}

// expectRemote waits for a status from each listener. It calls from 127.0.0.2, because 127.0.0.1 is always admitted.
func (m *manifestMesh) expectRemote(t *testing.T, addrs []string, caller, path string, want int) {
	t.Helper()
	dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}
	c := http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{
		TLSClientConfig: m.callers[caller], DialContext: dialer.DialContext, DisableKeepAlives: true,
	}}
	for i, addr := range addrs {
		Eventually(t, waitTimeout, fmt.Sprintf("listener %d answers %s for %s with %d", i, caller, path, want), func() error {
			resp, err := c.Get("https://" + addr + path)
			if err != nil {
				return err
			}
			if resp.Body.Close(); resp.StatusCode != want {
				return fmt.Errorf("got %s", resp.Status)
			}
			return nil
		})
	}
}
