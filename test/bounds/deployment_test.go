package bounds

import (
	"crypto/tls"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/agent/csi"
	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/installation"
	"github.com/chancery-project/chancery/test/internal/memory"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const (
	timeout = process.Timeout
	// The users that call the agent's socket, if the test runs as root.
	allowedUID, unlistedUID = 60001, 60002
)

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

// deployment is a server with every listener, an agent, a machine agent that serves brokers, and a CSI driver.
type deployment struct {
	installation.Installation
	t                  *testing.T
	server, agent, csi *process.Process
	machine            *process.Process
	addresses          map[string]string // by the name in the address files
	token              string            // of a node agent, which may call the most
	files              int               // limits the descriptors of its processes; zero for the test's own

	peaks memory.Peaks
}

// emptyDeployment has no process yet.
func emptyDeployment(t *testing.T) *deployment {
	d := &deployment{Installation: installation.New(t), t: t, addresses: map[string]string{}, peaks: memory.Peaks{}}
	if err := os.Chmod(d.Dir, 0o755); err != nil {
		t.Fatal(err)
	}
	return d
}

func newDeployment(t *testing.T) *deployment {
	api := apiserver.Start(t, "")
	d := emptyDeployment(t)
	d.token = must(api.PodToken(t.Context(), must(api.CreatePod(t.Context(), apiserver.NewPod("web", "web", "node")))))
	d.Write(t, "token", d.token)
	d.Write(t, "server.yaml", fmt.Sprintf(`
trustDomain: cluster.local
listen: %s
metrics: 127.0.0.1:0
addrFile: server.addr
state: {sqlite: state.db, sealingKey: state.key}
auditLog: audit.jsonl
clusters: [{name: c, issuer: %q, audiences: [chancery], kubeconfig: %s, nodeAgents: [default/web]}]
policy: {clusters: [{name: c}], webhook: {listen: "127.0.0.1:0"}}
mesh: {clusters: [{name: c}], ztunnel: {}, injection: {listen: "127.0.0.1:0", pod: {image: chancery}}}
linkerd: {listen: "127.0.0.1:0"}
viewers: [spiffe://cluster.local/admin/victor]
adminListen: 127.0.0.1:0
bundleEndpoint: {listen: "127.0.0.1:0", profile: https_spiffe}
jwt: {issuer: "https://ca.example.com", discovery: {listen: "127.0.0.1:0"}}
`, process.FreeAddr(t), api.Issuer, api.AdminKubeconfig))
	d.InitAuthority(t)
	d.server = d.startAndRecord("server", "")
	d.Admin(t, "admin-cert", "create", "/admin/victor", "--write", d.Path("victor")).Must()
	d.Write(t, "agent.yaml", fmt.Sprintf(`{server: %q, serverRoots: roots.pem, tokenFile: token, socket: agent.sock,
  labels: {app: web}, identity: "spiffe://cluster.local/ns/default/sa/web", metrics: "127.0.0.1:0",
  addrFile: agent.addr, allowUIDs: [%d]}`, d.addresses["listen"], allowedUID))
	d.agent = d.startAndRecord("agent", "agent ")
	d.startMachine()
	if err := os.Mkdir(d.Path("plugins_registry"), 0o700); err != nil {
		t.Fatal(err)
	}
	d.csi = d.Command(t, "csi", "--node", "node", "--kubelet-dir", d.Dir).Start("csi")
	d.csi.WaitFor(t, timeout, "listens", func() error { _, err := os.Stat(d.csiSocket()); return err })
	return d
}

func (d *deployment) csiSocket() string {
	return d.Path("plugins_registry/" + csi.DriverName + ".sock")
}

// startMachine starts an agent whose broker is the test's process, and writes the broker's SVID.
func (d *deployment) startMachine() {
	d.Admin(d.t, "registration", "create", "--machine", "vm", "--id", "/proxy",
		"--selector", fmt.Sprint("uid:", os.Getuid())).Must()
	d.Write(d.t, "machine.yaml", `{machine: {stateDir: vm}, socket: machine.sock, metrics: "127.0.0.1:0",
  broker: {socket: broker.sock, ids: ["spiffe://cluster.local/proxy"]}}`)
	d.machine = d.Start(d.t, "agent", "machine.yaml", "--join", d.joinToken("vm"))
	d.machine.WaitFor(d.t, timeout, "serves the broker's SVID", func() error {
		_, err := d.Command(d.t, "svid", "fetch", "--socket", d.Path("machine.sock"), "--id", "/proxy",
			"--write", d.Path("proxy")).Output()
		return err
	})
}

func (d *deployment) joinToken(machine string) string {
	return strings.TrimSpace(d.Admin(d.t, "join-token", "create", "--name", machine).MustOutput())
}

// startAndRecord starts the server or the agent, and records its addresses with a prefix.
func (d *deployment) startAndRecord(command, prefix string) *process.Process {
	limited := d.Installation
	if d.files > 0 {
		limited.Wrapper = []string{"/bin/sh", "-c", fmt.Sprintf(`ulimit -n %d && exec "$@"`, d.files), "sh"}
	}
	p := limited.Start(d.t, command, command+".yaml")
	for name, address := range p.WaitAddresses(d.t, d.Path(command+".addr")) {
		d.addresses[prefix+name] = address
	}
	p.WaitReady(d.t, d.addresses[prefix+"metrics"])
	return p
}

// callers returns each gRPC listener with each kind of credential.
func (d *deployment) callers() []caller {
	viewer := must(tls.LoadX509KeyPair(d.Path("victor/svid.pem"), d.Path("victor/svid_key.pem")))
	broker := must(tls.LoadX509KeyPair(d.Path("proxy/svid.pem"), d.Path("proxy/svid_key.pem")))
	all := []caller{
		{name: "listen, anonymous", address: d.addresses["listen"], unauthenticated: true},
		{name: "listen, token", address: d.addresses["listen"], token: d.token},
		{name: "linkerd, anonymous", address: d.addresses["linkerd"], unauthenticated: true},
		{name: "admin, anonymous", address: d.addresses["admin"], unauthenticated: true},
		{name: "admin, viewer", address: d.addresses["admin"], certificate: []tls.Certificate{viewer},
			from: "127.0.0.3"},
		{name: "admin socket", address: d.Path("admin.sock"), admin: true},
		{name: "csi", address: d.csiSocket(), admin: true},
		{name: "broker, listed", address: d.Path("broker.sock"), certificate: []tls.Certificate{broker}},
		{name: "broker, not listed", address: d.Path("broker.sock"), certificate: []tls.Certificate{viewer},
			unauthenticated: true},
		d.workload(),
	}
	if testenv.IsRoot() {
		all = append(all, caller{name: "agent, stranger", address: d.Path("agent.sock"), uid: unlistedUID, unauthenticated: true})
	}
	return all
}

// workload is a caller that the agent attests.
func (d *deployment) workload() caller {
	c := caller{name: "agent, workload", address: d.Path("agent.sock")}
	if testenv.IsRoot() {
		c.uid = allowedUID
	}
	return c
}

func (d *deployment) peakMiB(p *process.Process) int { return must(d.peaks.MiB(p.PID())) }
