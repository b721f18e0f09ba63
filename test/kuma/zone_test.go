package kuma

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/installation"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const ioTimeout = 30 * time.Second

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

// zone is a cluster with Kuma's CRDs and a server.
type zone struct {
	installation.Cluster
	t               *testing.T // owns the processes, which outlive a subtest
	listen, metrics string
	server          *process.Process
}

func newZone(t *testing.T) *zone {
	z := &zone{Cluster: installation.NewCluster(t), t: t, listen: process.FreeAddr(t), metrics: process.FreeAddr(t)}
	crds := installation.HelmTemplate(t, "default", "--set", "kuma.installCRDs=true", "-s", "templates/kuma.yaml")
	z.Apply(t, crds.Must())
	z.Kubectl(t, "wait", "--for", "condition=Established", "crd", "--all").Must()
	z.Write(t, "mesh.yaml", "")
	z.configure("")
	z.InitAuthority(t)
	return z
}

func (z *zone) configure(keys string) {
	z.Write(z.t, "server.yaml", fmt.Sprintf(`
trustDomain: cluster.local
listen: %s
metrics: %s
state: {sqlite: state.db, sealingKey: state.key}
auditLog: audit.jsonl
clusters: [{name: z1, issuer: %q, audiences: [chancery], kubeconfig: %s}]
policy: {clusters: [{name: z1}]}
mesh: {clusters: [{name: z1}], files: [mesh.yaml], %s}
`, z.listen, z.metrics, z.Issuer, z.AdminKubeconfig, keys))
}

// serve starts the server, or restarts it, with more keys of the group mesh.
func (z *zone) serve(keys string) {
	if z.server != nil {
		z.server.Kill()
	}
	z.configure(keys)
	z.server = z.Start(z.t, "server", "server.yaml")
	z.server.WaitReady(z.t, z.metrics)
}

// says waits until the output of an admin command contains a text.
func (z *zone) says(t *testing.T, command, want string) {
	t.Helper()
	process.Eventually(t, process.Timeout, command, func() error {
		out, _ := z.Admin(t, strings.Fields(command)...).CombinedOutput()
		if !strings.Contains(out, want) {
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

func (z *zone) startPod(name string, services ...string) *pod {
	spec := apiserver.NewPod(name, name, "node")
	spec.Labels[mesh.ProxyLabel] = mesh.ProxyLabelValue
	z.WritePodToken(z.t, name+".token", spec)
	z.Write(z.t, name+".yaml", fmt.Sprintf(
		"{server: %q, serverRoots: roots.pem, cluster: z1, tokenFile: %s.token, socket: %[2]s.sock, "+
			"labels: {app: %[2]s}, identity: 'spiffe://cluster.local/ns/default/sa/%[2]s', metrics: '127.0.0.1:0'}",
		z.listen, name))
	z.Start(z.t, "agent", name+".yaml")
	p := &pod{admin: process.FreeAddr(z.t), listeners: map[string]string{}}
	file := z.Path(name + ".json")
	args := []string{
		"proxy", "bootstrap", "--socket", z.Path(name + ".sock"), "--pod-ip", "127.0.0.1", "--out", file,
		"--envoy-admin", p.admin, "--ready", "off",
	}
	for _, s := range services {
		p.listeners[s] = process.FreeAddr(z.t)
		args = append(args, "--outbound", p.listeners[s]+"=kuma.service/"+s+":80")
	}
	z.Command(z.t, args...).Must()
	p.Process = process.StartEnvoy(z.t, process.Tool(z.t, "envoy"), file,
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
