package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const (
	machineIP = "10.231.0.10"

	entryCRD = `{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition,
  metadata: {name: %[2]s.networking.istio.io},
  spec: {group: networking.istio.io, scope: Namespaced, names: {kind: %[1]s, plural: %[2]s}, versions: [{name: v1,
    served: true, storage: true,
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}`

	// A second workload of the machine listens on port 9090. Only the ServiceEntry expects its identity there.
	reportsObjects = `
{apiVersion: networking.istio.io/v1, kind: WorkloadEntry,
 metadata: {name: reports, namespace: shop, labels: {chancery.dev/machine: vm1}},
 spec: {address: ` + machineIP + `, serviceAccount: reports, labels: {app: reports}, ports: {http: 9090}}}
---
{apiVersion: networking.istio.io/v1, kind: ServiceEntry, metadata: {name: reports, namespace: shop},
 spec: {hosts: [reports.example.com], addresses: [240.0.0.9], workloadSelector: {labels: {app: reports}},
  ports: [{name: http, number: 80, protocol: HTTP}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: misdirected, namespace: shop},
 spec: {selector: {app: ledger}, ports: [{name: http, port: 80, targetPort: 9090}]}}`

	machinePolicies = `
{apiVersion: security.istio.io/v1, kind: PeerAuthentication, metadata: {name: a, namespace: shop},
 spec: {mtls: {mode: STRICT}}}
---
{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: no-admin, namespace: shop},
 spec: {selector: {matchLabels: {app: ledger}}, action: DENY, rules: [{to: [{operation: {paths: [/admin]}}]}]}}`
)

// meshMachine is an enrolled machine on the network of the pods.
type meshMachine struct {
	*netHost
	agent   *machineAgent
	objects dynamic.Interface
}

func (m *meshMachine) resource(kind string) dynamic.ResourceInterface {
	if kind == "CustomResourceDefinition" {
		return m.objects.Resource(crds)
	}
	r := schema.GroupVersionResource{Version: "v1", Resource: "services"}
	if stem, ok := strings.CutSuffix(strings.ToLower(kind), "entry"); ok {
		r.Group = "networking.istio.io"
		r.Resource = stem + "entries"
	}
	return m.objects.Resource(r).Namespace("shop")
}

// apply creates objects, once their kinds are served.
func (m *meshMachine) apply(manifest string) {
	for text := range strings.SplitSeq(manifest, "\n---\n") {
		o := new(unstructured.Unstructured)
		check(m.t, yaml.Unmarshal([]byte(text), o))
		Eventually(m.t, waitTimeout, "creating "+o.GetName(), func() error {
			options := metav1.ApplyOptions{FieldManager: "test"}
			_, err := m.resource(o.GetKind()).Apply(m.t.Context(), o.GetName(), o, options)
			return err
		})
	}
}

func (m *meshMachine) urlOf(service string) string {
	o := pkitest.Must(m.resource("Service").Get(m.t.Context(), service, metav1.GetOptions{}))
	ip, _, _ := unstructured.NestedString(o.Object, "spec", "clusterIP")
	return "http://" + ip + "/"
}

// startWorkload runs an application on loopback, and its Envoy as a user. It also returns the registration's ID.
func (m *meshMachine) startWorkload(account, uid string, port int, flags ...string) (*Process, string) {
	registration := m.agent.register(m.t, "/ns/shop/sa/"+account, "uid:"+uid)
	app := &http.Server{Handler: namesCaller(account)}
	m.t.Cleanup(func() { app.Close() })
	go app.Serve(m.listen(m.t, fmt.Sprint("127.0.0.1:", port)))
	bootstrap := MustRun(m.t, append([]string{
		"proxy", "bootstrap", "--socket", m.agent.socket, "--pod-ip", machineIP,
		"--inbound", fmt.Sprintf("%s:%d=%[2]d", machineIP, port),
	}, flags...)...)
	return m.start(account+"-envoy", "sh", "-c", `exec 9<"$0" && exec "$@"`, Tool(m.t, "envoy"),
		"setpriv", "--reuid", uid, "--regid", uid, "--clear-groups", "--pdeathsig", "KILL", "/proc/self/fd/9",
		"--config-yaml", bootstrap, "--concurrency", "1", "--disable-hot-restart", "-l", "warn"), registration
}

// namesCaller answers with its own name and the caller's service account.
func namesCaller(name string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		_, caller, _ := strings.CutLast(r.Header.Get("X-Forwarded-Client-Cert"), "/ns/shop/sa/")
		fmt.Fprint(w, caller, " called ", name)
	}
}

// TestMachineInTheMesh follows docs/traffic/proxy.md with real Envoys and a real API server. The machine and
// the pod are network namespaces.
func TestMachineInTheMesh(t *testing.T) {
	t.Parallel()
	Tool(t, "envoy")
	outside := newPodNetwork(t)
	k := StartKube(t)
	k.EnsureNamespace(t, "shop")
	m := &meshMachine{netHost: &netHost{newNetns(t), t}}
	m.objects = dynamic.NewForConfigOrDie(pkitest.Must(clientcmd.BuildConfigFromFlags("", k.AdminKubeconfig)))
	outside.configure("link add vm1 type veth peer name eth0 netns "+m.path(), "link set vm1 master br0 up")
	m.configure("addr add "+machineIP+"/24 dev eth0", "link set eth0 up")
	m.apply(fmt.Sprintf(entryCRD, "WorkloadEntry", "workloadentries"))
	m.apply(fmt.Sprintf(entryCRD, "ServiceEntry", "serviceentries"))
	m.apply(reportsObjects)
	policies := filepath.Join(t.TempDir(), "policies.yaml")
	cluster := k.Cluster(k.AdminKubeconfig)
	writeFile(t, policies, machinePolicies, 0o644)
	s := startMachineServer(t, serverYAML{
		Clusters: []clusterYAML{cluster}, Policy: map[string]any{"files": []string{policies}},
		Mesh: map[string]any{"clusters": []map[string]string{{"name": cluster.Name}}},
	})
	site := &whySite{Server: s}
	web := outside.startPod(k, s, "shop", "web", "node-a", "10.231.0.3")
	web.serve(8080, namesCaller("web"))
	exposeOnNode(t, k, web)
	m.agent = joinMachineAgent(t, s, "vm1")
	ledger, registration := m.startWorkload("ledger", "61001", 8080, "--outbound", "8081=shop/web:8080")
	reports, _ := m.startWorkload("reports", "61002", 9090, "--ready", "off")

	t.Log("without a WorkloadEntry the proxy gets no listener")
	const noEntry = "namespace shop has no WorkloadEntry for machine vm1"
	m.agent.WaitLog(t, waitTimeout, noEntry)
	site.why(t, "vm1", 1, noEntry, "add or correct its WorkloadEntry")
	m.expect(ledger, "http://127.0.0.1:15021/healthz/ready", "closed")

	page := pkitest.Must(os.ReadFile(filepath.Join(repoRoot(t), "docs/traffic/proxy.md")))
	guide := string(regexp.MustCompile("(?s)```yaml\n(.*?)```").FindSubmatch(page)[1])
	guide = strings.ReplaceAll(guide, "192.0.2.10", machineIP)
	m.apply(guide)
	url := m.urlOf("ledger")
	holds := func() {
		t.Helper()
		web.expect(ledger, url, "web called ledger")
		m.expect(ledger, "http://127.0.0.1:8081/", "ledger called web")
		for _, c := range [][2]string{
			{web.get(url + "admin"), "403"}, {outside.get("http://" + machineIP + ":8080/"), "closed"},
			{m.get("http://" + web.addr + ":8080/"), "closed"},
		} {
			if c[0] != c[1] {
				t.Fatalf("got %q, want %q", c[0], c[1])
			}
		}
	}
	holds()
	web.expect(reports, "http://240.0.0.9/admin", "web called reports") // the DENY selects only the other workload
	web.expect(reports, m.urlOf("misdirected"), "503")
	web.envoy.WaitLog(t, waitTimeout, "CERTIFICATE_VERIFY_FAILED")
	site.why(t, "vm1", 0, "server, agent and proxy have generation")

	t.Log("a restarted agent has the policies without a server")
	check(t, m.agent.Stop(t, waitTimeout))
	s.Kill()
	m.agent.start(t)
	m.agent.awaitPage(t, "/policies", "not currently confirmed by a server\nDENY AuthorizationPolicy shop/no-admin")
	holds()
	s.Start(t)

	t.Log("the running proxy follows its entry and its registration")
	m.apply(strings.Replace(guide, "{name: vm1, namespace: shop}",
		"{name: vm1, namespace: shop, labels: {chancery.dev/machine: vm2}}", 1))
	web.expect(ledger, url, "403")
	m.apply(guide)
	holds()
	m.agent.admin(t, "registration", "delete", registration)
	web.expect(ledger, url, "403")
}
