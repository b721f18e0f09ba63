package e2e

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/proxy"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// awaitOutput waits until a command's output has a text, or no longer has it. Lines may be wrapped anywhere.
func (s *Server) awaitOutput(t *testing.T, command, text string, present bool) {
	t.Helper()
	Eventually(t, phaseTime, fmt.Sprintf("`%s` prints %q: %t", command, text, present), func() error {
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
	id, node := pods[0].SPIFFEID(trustDomain), pods[0].Node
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
	ns, policies := k.Namespace(t, "guarded"), filepath.Join(t.TempDir(), "policies.yaml")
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

func TestZtunnelClosesOpenConnections(t *testing.T) {
	needZtunnel(t)
	t.Parallel()
	c := startScopeCluster(t, "c1", 10)
	policies := filepath.Join(t.TempDir(), "policies.yaml")
	set := func(kind, spec string) {
		writeFile(t, policies+".next", `{apiVersion: security.istio.io/v1, kind: `+kind+`,
metadata: {name: p, namespace: shop}, spec: {selector: {matchLabels: {app: client}}, `+spec+`}}`, 0o600)
		check(t, os.Rename(policies+".next", policies))
	}
	permit := func() { set("PeerAuthentication", "mtls: {mode: PERMISSIVE}") }
	permit()
	s := NewServer(t, serverYAML{
		Clusters: []clusterYAML{c.config(t)}, Policy: map[string]any{"files": []string{policies}},
		Mesh: map[string]any{"clusters": []map[string]string{{"name": "c1"}}, "ztunnel": struct{}{}},
	})
	s.Start(t)
	s.WaitReady(t)
	from, to := &c.pods[0], &c.pods[1]
	from.netns, to.netns = newNetns(t), newNetns(t)
	from.ip(t, "link add eth0 type veth peer name eth0 netns "+to.path())
	for _, p := range c.pods {
		p.ip(t, "address add "+p.addr.String()+"/24 dev eth0")
		p.ip(t, "link set eth0 up")
	}
	go func(l net.Listener) {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go func() { io.Copy(conn, conn); conn.Close() }()
		}
	}(to.listen(t, ":8080"))
	startZtunnel(t, s, newNetns(t), c.token, c.pods, "CA_ROOT_CA="+s.Roots, "XDS_ROOT_CA="+s.Roots,
		"XDS_ADDRESS=https://localhost:8443", "ISTIO_META_CLUSTER_ID=c1")
	socks, err := proxy.SOCKS5("tcp", "127.0.0.1:15080", nil, from.netns)
	check(t, err)
	echo := func(conn net.Conn) error {
		conn.SetDeadline(time.Now().Add(20 * time.Second))
		io.WriteString(conn, "x")
		_, err := conn.Read(make([]byte, 1))
		return err
	}
	for _, spec := range []string{
		"action: DENY, rules: [{}]", "rules: [{from: [{source: {namespaces: [other]}}]}]",
		"rules: [{to: [{operation: {methods: [GET]}}]}]",
	} {
		var conn net.Conn
		permit()
		Eventually(t, phaseTime, "a connection is open", func() error {
			if conn, err = socks.Dial("tcp", to.addr.String()+":8080"); err != nil {
				return err
			}
			return echo(conn)
		})
		s.awaitOutput(t, "policy status", "enforced for 1 pod with ztunnel", true)
		set("AuthorizationPolicy", spec)
		Eventually(t, 30*time.Second, "it is closed after "+spec, func() error {
			if echo(conn) == nil {
				return errors.New("it still carries data")
			}
			return nil
		})
		conn.Close()
	}
	s.awaitOutput(t, "status", "closes traffic for 1 pod with ztunnel (shop/client)", true)
}
