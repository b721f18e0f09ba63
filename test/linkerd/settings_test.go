package linkerd

import (
	"fmt"
	"strings"
	"testing"

	"github.com/linkerd/linkerd2-proxy-api/go/inbound"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
)

const servingPolicies = "publishing: {linkerd: true}\npolicy: {clusters: [{name: Kubernetes}]}"

// install writes the ConfigMap in which Linkerd's chart records a default policy, or deletes it for "".
func (m *mesh) install(defaultPolicy string) {
	maps := m.Client.CoreV1().ConfigMaps(m.control)
	c := &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Name: "linkerd-config"},
		Data:       map[string]string{"values": "proxy:\n  defaultInboundPolicy: " + defaultPolicy},
	}
	if defaultPolicy == "" {
		check(m.T, maps.Delete(m.Context(), c.Name, metav1.DeleteOptions{}))
	} else if _, err := maps.Update(m.Context(), c, metav1.UpdateOptions{}); err != nil {
		must(maps.Create(m.Context(), c, metav1.CreateOptions{}))
	}
}

// awaitFinding waits until `status` has a text or, for "", no finding at all.
func (m *mesh) awaitFinding(text string) {
	m.Helper()
	process.Eventually(m, timeout, "status reports "+text, func() error {
		out, err := m.admin("status").CombinedOutput()
		if (err == nil) != (text == "") || !strings.Contains(strings.Join(strings.Fields(out), " "), text) {
			return fmt.Errorf("%v: %s", err, out)
		}
		return nil
	})
}

// watchDefault checks the first policy that a proxy gets for a port. The result checks each later one.
func (m *mesh) watchDefault(w *workload, first string) (next func(want string)) {
	m.Helper()
	stream := must(inbound.NewInboundServerPoliciesClient(m.dialPolicies(w)).WatchPort(m.Context(),
		&inbound.PortSpec{Workload: m.app + ":" + w.pod.Name, Port: 8080}))
	next = func(want string) {
		m.Helper()
		got, err := stream.Recv()
		if got.GetLabels()["name"] != want || (len(got.GetAuthorizations()) == 0) != (want == "deny") {
			m.Fatalf("%s: got %v and %v, want %s", w.pod.Name, got, err, want)
		}
	}
	next(first)
	return next
}

func TestProxiesKeepLinkerdsDefaultPolicy(t *testing.T) {
	bin := chancery(t)
	m := newMesh(t, apiserver.Start(t, ""), bin, "linkerd", "127.0.0.1")
	server := m.addReplica("never", servingPolicies)
	restart := func() {
		server.Kill()
		m.start(server)
	}
	plain := apiserver.NewPod("plain", "plain", "node-1")
	plain.Namespace = m.app
	must(m.CreatePod(t.Context(), plain))
	m.awaitFinding("") // there is no ConfigMap, but no proxy either

	roots := m.publishedRoots(1)
	web := m.inject("web", "web", roots)
	m.injected = []corev1.EnvVar{{Name: "LINKERD2_PROXY_INBOUND_DEFAULT_POLICY", Value: "all-authenticated"}}
	fromInjector := m.watchDefault(m.inject("db", "db", roots), "all-authenticated")
	next := m.watchDefault(web, "all-unauthenticated")
	m.awaitFinding("linkerd/linkerd-config: it does not exist")

	m.install("deny")
	next("deny")
	fromInjector("deny")
	m.awaitFinding("")
	for pod, want := range map[string]string{"web": "denied", "plain": "allowed"} {
		out, _ := m.admin("policy", "explain", "--from", "a/b", "--to", m.app+"/"+pod+":8080").CombinedOutput()
		if !strings.HasPrefix(out, want) {
			t.Errorf("%s: want %s, got %s", pod, want, out)
		}
	}

	for _, damage := range []string{"allow-all", ""} {
		m.install(damage)
		restart()
		next = m.watchDefault(web, "deny")
		m.awaitFinding("Linkerd's settings cannot be read")
	}
	m.install("audit")
	next("audit")

	server.Kill()
	m.install("deny")
	m.start(server)
	m.watchDefault(web, "deny") // and not the stored one first

	config := strings.Replace(m.Read(t, server.config), "linkerd: {listen",
		"linkerd: {defaultPolicy: all-authenticated, listen", 1)
	m.Write(t, server.config, config)
	restart()
	m.watchDefault(web, "all-authenticated")
	m.awaitFinding("linkerd.defaultPolicy is all-authenticated, but Linkerd has deny")

	config = strings.Replace(config, "linkerd: {default", "linkerd: {proxyEnv: {LINKERD2_PROXY_LOG: warn}, default", 1)
	m.Write(t, server.config, config)
	if out, err := m.admin("server").CombinedOutput(); err == nil ||
		!strings.Contains(out, "linkerd.proxyEnv needs policy.webhook") {
		t.Errorf("%v: %s", err, out)
	}
}
