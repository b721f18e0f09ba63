package isolation

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	authn "k8s.io/api/authentication/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/test/installation"
	"github.com/chancery-project/chancery/test/internal/memory"
	"github.com/chancery-project/chancery/test/process"
)

// waitTimeout bounds each wait. It is generous, for busy machines.
const waitTimeout = process.Timeout

// mesh is a server that reads every kind, the agents of shop/web and bank/ledger, and the Envoy of shop/web.
type mesh struct {
	*cluster
	installation.Installation
	listen, linkerd, metrics string
	roots                    *x509.CertPool
	server                   *process.Process
	agents                   []*process.Process
}

// startMesh serves c as the cluster east. other, if not nil, is one whose name sorts before that.
func startMesh(c, other *cluster, isolated bool) *mesh {
	global := ""
	if isolated { // so that every test of such clusters shows that opting in exposes no local Service
		global = "{name: east, podRanges: [10.1.0.0/16]}, {name: " + otherCluster + ", podRanges: [10.2.0.0/16]}"
	}
	t := c.t
	const entry = "{name: %s, issuer: %q, audiences: [chancery], kubeconfig: %s, nodeAgents: [istio-system/ztunnel]}"
	clusters := fmt.Sprintf(entry, "east", c.Issuer, c.AdminKubeconfig)
	names := "{name: east}"
	if other != nil {
		clusters = fmt.Sprintf(entry, otherCluster, other.Issuer, other.AdminKubeconfig) + ", " + clusters
		names = "{name: " + otherCluster + "}, " + names
	}
	m := &mesh{
		cluster: c, Installation: installation.New(t),
		listen: process.FreeAddr(t), linkerd: process.FreeAddr(t), metrics: process.FreeAddr(t),
		roots: x509.NewCertPool(),
	}
	m.Write(t, "server.yaml", fmt.Sprintf(`
trustDomain: cluster.local
listen: %s
metrics: %s
state: {sqlite: state.db, sealingKey: state.key}
auditLog: audit.jsonl
clusters: [%s]
linkerd: {listen: %q, cluster: east}
policy: {clusters: [%s], isolateClusters: %t}
mesh: {clusters: [%[5]s], ztunnel: {}, egressNamespaces: ["*"],
  passthrough: true, kuma: {mode: enforce}, global: {clusters: [%[7]s]}}
`, m.listen, m.metrics, clusters, m.linkerd, names, isolated, global))
	m.InitAuthority(t)
	m.start()
	m.roots.AppendCertsFromPEM([]byte(m.Read(t, "roots.pem")))
	m.startEnvoy()
	return m
}

// startEnvoy starts a proxy that must accept the destinations of the victims and the tenants. Its ports are fixed, so
// it has its own network namespace, and its admin API on a socket.
func (m *mesh) startEnvoy() {
	args := []string{"proxy", "bootstrap", "--socket", m.Path("web.sock"), "--pod-ip", "10.1.0.1"}
	for _, listener := range listenersTo(append(tenantPorts(), victimPorts...)) {
		args = append(args, "--outbound", listener)
	}
	m.Command(m.t, append(args, "--envoy-admin", m.Path("envoy.sock"), "--out", m.Path("envoy.json"))...).Must()
	process.Start(m.t, process.Config{Name: "envoy", Path: "unshare", Args: []string{
		"--map-root-user", "--net", "sh", "-c", `ip link set lo up && exec "$@"`, "sh", process.Tool(m.t, "envoy"),
		"-c", m.Path("envoy.json"), "--concurrency", "1", "--disable-hot-restart",
		"-l", "warn",
	}})
}

// start starts the server and the agents.
func (m *mesh) start() {
	m.server = m.Start(m.t, "server", "server.yaml")
	m.server.WaitReady(m.t, m.metrics)
	m.agents = []*process.Process{m.startAgent("shop", "web"), m.startAgent("bank", "ledger")}
}

func (m *mesh) startAgent(namespace, pod string) *process.Process {
	m.Write(m.t, pod+".token", m.token(namespace, pod, "chancery"))
	m.Write(m.t, pod+".yaml", fmt.Sprintf(`
server: %q
serverRoots: roots.pem
cluster: east
tokenFile: %s.token
socket: %[2]s.sock
labels: {app: %[2]s}
identity: spiffe://cluster.local/ns/%[3]s/sa/%[2]s
metrics: 127.0.0.1:0
`, m.listen, pod, namespace))
	return m.Start(m.t, "agent", pod+".yaml")
}

// stop kills the server and the agents, and checks how much memory they have needed.
func (m *mesh) stop() {
	for i, p := range append([]*process.Process{m.server}, m.agents...) {
		name := "an agent"
		limit := 128
		if i == 0 {
			name = "the server"
			limit = 256
		}
		if peak, err := make(memory.Peaks).MiB(p.PID()); !errors.Is(err, os.ErrNotExist) {
			if m.t.Logf("%s needed %d MiB", name, must(peak, err)); peak >= limit {
				m.t.Errorf("%s needed %d MiB; the limit is %d", name, peak, limit)
			}
		}
		p.Kill()
	}
}

// envoyHas checks that the real Envoy has a cluster that mentions a word.
func (m *mesh) envoyHas(word string) error {
	page, err := m.envoyPage("/config_dump?resource=dynamic_active_clusters")
	if err == nil && !strings.Contains(page, word) {
		err = fmt.Errorf("the real Envoy lacks %s", word)
	}
	return err
}

func (m *mesh) envoyPage(path string) (string, error) {
	page, err := process.HTTPGet(&http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", m.Path("envoy.sock"))
		},
	}}, "http://envoy"+path)
	return string(page), err
}

// token returns a token of the pod whose service account has the same name.
func (m *mesh) token(namespace, pod, audience string) string {
	p := must(m.Client.CoreV1().Pods(namespace).Get(m.t.Context(), pod, metav1.GetOptions{}))
	return must(m.RequestToken(m.t.Context(), namespace, pod, authn.TokenRequestSpec{
		Audiences:      []string{audience},
		BoundObjectRef: &authn.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: pod, UID: p.UID},
	}))
}
