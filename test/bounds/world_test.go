package bounds

import (
	"crypto/tls"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/agent/csi"
	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/apiserver"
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

// world is a server with every listener, an agent, a machine agent that serves brokers, and a CSI driver.
type world struct {
	t                  *testing.T
	bin, dir           string
	server, agent, csi *process.Process
	machine            *process.Process
	addresses          map[string]string // by the name in the address files
	token              string            // of a node agent, which may call the most
	files              int               // limits the descriptors of its processes; zero for the test's own

	peaks memory.Peaks
}

// emptyWorld has no process yet.
func emptyWorld(t *testing.T) *world {
	dir := must(os.MkdirTemp("", "bounds")) // short enough for sockets
	t.Cleanup(func() { os.RemoveAll(dir) })
	w := &world{t: t, dir: dir, bin: testenv.Binary(t), addresses: map[string]string{}, peaks: memory.Peaks{}}
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	return w
}

func newWorld(t *testing.T) *world {
	api := apiserver.Start(t, "")
	w := emptyWorld(t)
	w.token = must(api.PodToken(t.Context(), must(api.CreatePod(t.Context(), apiserver.NewPod("web", "web", "node")))))
	w.write("token", w.token)
	w.write("server.yaml", fmt.Sprintf(`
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
	w.command("authority", "init")
	w.server = w.start("server", "")
	w.command("admin-cert", "create", "/admin/victor", "--write", "victor")
	w.write("agent.yaml", fmt.Sprintf(`{server: %q, serverRoots: roots.pem, tokenFile: token, socket: agent.sock,
  labels: {app: web}, identity: "spiffe://cluster.local/ns/default/sa/web", metrics: "127.0.0.1:0",
  addrFile: agent.addr, allowUIDs: [%d]}`, w.addresses["listen"], allowedUID))
	w.agent = w.start("agent", "agent ")
	w.startMachine()
	if err := os.Mkdir(w.path("plugins_registry"), 0o700); err != nil {
		t.Fatal(err)
	}
	w.csi = process.Start(t, process.Config{Name: "csi", Path: w.bin,
		Args: []string{"csi", "--node", "node", "--kubelet-dir", w.dir}})
	w.csi.WaitFor(t, timeout, "listens", func() error { _, err := os.Stat(w.csiSocket()); return err })
	return w
}

func (w *world) path(name string) string { return filepath.Join(w.dir, name) }

func (w *world) csiSocket() string { return w.path("plugins_registry/" + csi.DriverName + ".sock") }

func (w *world) write(name, text string) {
	if err := os.WriteFile(w.path(name), []byte(text), 0o600); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) command(args ...string) string {
	cmd := exec.Command(w.bin, append(args, "-c", "server.yaml")...)
	cmd.Dir = w.dir
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		w.t.Fatalf("chancery %s: %v\n%s%s", strings.Join(args, " "), err, out, &stderr)
	}
	return strings.TrimSpace(string(out))
}

// startMachine starts an agent whose broker is the test's process, and writes the broker's SVID.
func (w *world) startMachine() {
	w.command("registration", "create", "--machine", "vm", "--id", "/proxy",
		"--selector", fmt.Sprint("uid:", os.Getuid()))
	w.write("machine.yaml", `{machine: {stateDir: vm}, socket: machine.sock, metrics: "127.0.0.1:0",
  broker: {socket: broker.sock, ids: ["spiffe://cluster.local/proxy"]}}`)
	w.machine = process.StartChancery(w.t, w.bin, "agent", w.path("machine.yaml"),
		"--join", w.command("join-token", "create", "--name", "vm"))
	w.machine.WaitFor(w.t, timeout, "serves the broker's SVID", func() error {
		return exec.Command(w.bin, "svid", "fetch", "--socket", w.path("machine.sock"), "--id", "/proxy",
			"--write", w.path("proxy")).Run()
	})
}

// start starts the server or the agent, and records its addresses with a prefix.
func (w *world) start(name, prefix string) *process.Process {
	args := []string{w.bin, name, "-c", w.path(name + ".yaml")}
	if w.files > 0 {
		args = append([]string{"/bin/sh", "-c", fmt.Sprintf(`ulimit -n %d && exec "$@"`, w.files), "sh"}, args...)
	}
	p := process.Start(w.t, process.Config{Name: name, Path: args[0], Args: args[1:]})
	p.WaitFor(w.t, timeout, "listens", func() error {
		lines, err := os.ReadFile(w.path(name + ".addr"))
		for line := range strings.FieldsSeq(string(lines)) {
			key, address, _ := strings.Cut(line, "=")
			w.addresses[prefix+key] = address
		}
		return err
	})
	p.WaitHTTP(w.t, timeout, "http://"+w.addresses[prefix+"metrics"]+"/readyz")
	return p
}

// callers returns each gRPC listener with each kind of credential.
func (w *world) callers() []caller {
	viewer := must(tls.LoadX509KeyPair(w.path("victor/svid.pem"), w.path("victor/svid_key.pem")))
	broker := must(tls.LoadX509KeyPair(w.path("proxy/svid.pem"), w.path("proxy/svid_key.pem")))
	all := []caller{
		{name: "listen, anonymous", address: w.addresses["listen"], unauthenticated: true},
		{name: "listen, token", address: w.addresses["listen"], token: w.token},
		{name: "linkerd, anonymous", address: w.addresses["linkerd"], unauthenticated: true},
		{name: "admin, anonymous", address: w.addresses["admin"], unauthenticated: true},
		{name: "admin, viewer", address: w.addresses["admin"], certificate: []tls.Certificate{viewer}, from: "127.0.0.3"},
		{name: "admin socket", address: w.path("admin.sock"), admin: true},
		{name: "csi", address: w.csiSocket(), admin: true},
		{name: "broker, listed", address: w.path("broker.sock"), certificate: []tls.Certificate{broker}},
		{name: "broker, not listed", address: w.path("broker.sock"), certificate: []tls.Certificate{viewer},
			unauthenticated: true},
		w.workload(),
	}
	if testenv.IsRoot() {
		all = append(all, caller{name: "agent, stranger", address: w.path("agent.sock"), uid: unlistedUID, unauthenticated: true})
	}
	return all
}

// workload is a caller that the agent attests.
func (w *world) workload() caller {
	c := caller{name: "agent, workload", address: w.path("agent.sock")}
	if testenv.IsRoot() {
		c.uid = allowedUID
	}
	return c
}

func (w *world) peakMiB(p *process.Process) int { return must(w.peaks.MiB(p.PID())) }
