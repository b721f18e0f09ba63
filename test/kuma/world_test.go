package kuma

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const ioTimeout = 30 * time.Second

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

// world is a cluster with a server.
type world struct {
	t                         *testing.T
	api                       *apiserver.Server
	bin, dir, listen, metrics string
	server                    *process.Process
}

func newWorld(t *testing.T) *world {
	process.SkipShort(t)
	dir := must(os.MkdirTemp("", "kuma")) // short enough for sockets
	t.Cleanup(func() { os.RemoveAll(dir) })
	w := &world{
		t: t, dir: dir, api: apiserver.Start(t, ""), bin: testenv.Binary(t),
		listen: process.FreeAddr(t), metrics: process.FreeAddr(t),
	}
	w.apply(w.run(process.Tool(t, "kubernetes/bin/helm"), "template",
		filepath.Join(process.Root(t), "deploy/helm/chancery"),
		"--kube-version", "1.34.0", "--set", "image=chancery,kuma.installCRDs=true", "-s", "templates/kuma.yaml"))
	w.kubectl("wait", "--for", "condition=Established", "crd", "--all")
	w.write("mesh.yaml", "")
	w.configure("")
	w.command("authority", "init")
	return w
}

func (w *world) run(program string, args ...string) string {
	w.t.Helper()
	out, err := exec.Command(program, args...).CombinedOutput()
	if err != nil {
		w.t.Fatalf("%s %s: %v\n%s", program, strings.Join(args, " "), err, out)
	}
	return string(out)
}

func (w *world) write(name, text string) string {
	path := filepath.Join(w.dir, name)
	if err := os.WriteFile(path+".new", []byte(text), 0o600); err != nil {
		w.t.Fatal(err)
	}
	if err := os.Rename(path+".new", path); err != nil {
		w.t.Fatal(err)
	}
	return path
}

func (w *world) kubectl(args ...string) {
	w.t.Helper()
	w.run(process.Tool(w.t, "kubernetes/bin/kubectl"),
		append(args, "--kubeconfig", w.api.AdminKubeconfig, "--cache-dir", w.dir)...)
}

func (w *world) apply(objects string) { w.kubectl("apply", "-f", w.write("objects.yaml", objects)) }

func (w *world) command(args ...string) string {
	w.t.Helper()
	return w.run(w.bin, append(args, "-c", filepath.Join(w.dir, "server.yaml"))...)
}

func (w *world) configure(keys string) string {
	return w.write("server.yaml", fmt.Sprintf(`
trustDomain: cluster.local
listen: %s
metrics: %s
state: {sqlite: state.db, sealingKey: state.key}
auditLog: audit.jsonl
clusters: [{name: z1, issuer: %q, audiences: [chancery], kubeconfig: %s}]
policy: {clusters: [{name: z1}]}
mesh: {clusters: [{name: z1}], files: [mesh.yaml], %s}
`, w.listen, w.metrics, w.api.Issuer, w.api.AdminKubeconfig, keys))
}

// serve starts the server, or restarts it, with more keys of the group mesh.
func (w *world) serve(keys string) {
	if w.server != nil {
		w.server.Kill()
	}
	w.server = process.StartChancery(w.t, w.bin, "server", w.configure(keys))
	w.server.WaitHTTP(w.t, process.Timeout, "http://"+w.metrics+"/readyz")
}

// says waits until the output of an admin command contains a text.
func (w *world) says(t *testing.T, command, want string) {
	t.Helper()
	process.Eventually(t, process.Timeout, command, func() error {
		out, _ := exec.Command(w.bin, append(strings.Fields(command), "-c",
			filepath.Join(w.dir, "server.yaml"))...).CombinedOutput()
		if !strings.Contains(string(out), want) {
			return fmt.Errorf("want %q in:\n%s", want, out)
		}
		return nil
	})
}

// pod is a workload with an agent and an Envoy.
type pod struct {
	*process.Process
	admin     string
	listeners map[string]string // by external service
}

func (w *world) startPod(name string, services ...string) *pod {
	spec := apiserver.NewPod(name, name, "node")
	spec.Labels[mesh.ProxyLabel] = mesh.ProxyLabelValue
	w.write(name+".token", must(w.api.PodToken(w.t.Context(), must(w.api.CreatePod(w.t.Context(), spec)))))
	process.Start(w.t, process.Config{Name: name + "-agent", Path: w.bin,
		Args: []string{"agent", "-c", w.write(name+".yaml", fmt.Sprintf(
			"{server: %q, serverRoots: roots.pem, cluster: z1, tokenFile: %s.token, socket: %[2]s.sock, labels: {app: %[2]s}, "+
				"identity: 'spiffe://cluster.local/ns/default/sa/%[2]s', metrics: '127.0.0.1:0'}", w.listen, name))}})
	p := &pod{admin: process.FreeAddr(w.t), listeners: map[string]string{}}
	file := filepath.Join(w.dir, name+".json")
	args := []string{
		"proxy", "bootstrap", "--socket", filepath.Join(w.dir, name+".sock"), "--pod-ip", "127.0.0.1", "--out", file,
		"--envoy-admin", p.admin, "--ready", "off",
	}
	for _, s := range services {
		p.listeners[s] = process.FreeAddr(w.t)
		args = append(args, "--outbound", p.listeners[s]+"=kuma.service/"+s+":80")
	}
	w.run(w.bin, args...)
	p.Process = process.StartEnvoy(w.t, process.Tool(w.t, "envoy"), file,
		"--drain-time-s", "0", "--drain-strategy", "immediate")
	return p
}

// get returns the body of a response, another status than 200, or "closed" if the proxy accepts and closes.
func (p *pod) get(service string) string {
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: ioTimeout}
	r, err := client.Get("http://" + p.listeners[service])
	if err != nil && (os.IsTimeout(err) || strings.Contains(err.Error(), "refused")) {
		return err.Error()
	} else if err != nil {
		return "closed"
	}
	defer r.Body.Close()
	if r.StatusCode != http.StatusOK {
		return strconv.Itoa(r.StatusCode)
	}
	body, _ := io.ReadAll(r.Body)
	return string(body)
}

// gets waits until ten requests in a row give exactly these results.
func (p *pod) gets(t *testing.T, service string, want ...string) {
	t.Helper()
	p.WaitFor(t, process.Timeout, service, func() error {
		got := map[string]bool{}
		wanted := map[string]bool{}
		for i := range 10 {
			got[p.get(service)] = true
			wanted[want[i%len(want)]] = true
		}
		if fmt.Sprint(got) != fmt.Sprint(wanted) {
			return fmt.Errorf("got %v; want %q", got, want)
		}
		return nil
	})
}

// stat returns the sum of the statistics that match a regular expression.
func (p *pod) stat(filter string) (sum int) {
	page, _ := process.HTTPGet(http.DefaultClient, "http://"+p.admin+"/stats?filter="+filter)
	for line := range strings.Lines(string(page)) {
		_, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
		n, _ := strconv.Atoi(value)
		sum += n
	}
	return sum
}

// counts waits until requests from a client increase a statistic of this proxy.
func (p *pod) counts(t *testing.T, filter string, from *pod, service string) {
	t.Helper()
	before := p.stat(filter)
	p.WaitFor(t, process.Timeout, filter, func() error {
		if got := from.get(service); p.stat(filter) <= before {
			return fmt.Errorf("it stays at %d after the result %q", before, got)
		}
		return nil
	})
}

// losesConnection checks that a change closes an open connection.
func (p *pod) losesConnection(t *testing.T, service string, change func()) {
	t.Helper()
	conn := must(net.Dial("tcp", p.listeners[service]))
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(ioTimeout))
	io.WriteString(conn, "GET / HTTP/1.1\r\nHost: a\r\n\r\n")
	must(conn.Read(make([]byte, 1)))
	change()
	if _, err := io.Copy(io.Discard, conn); os.IsTimeout(err) {
		t.Error("the connection stays open")
	}
}
