package e2e

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const podGateway = "10.231.0.1"

// netHost is a network namespace without a way out of the test.
type netHost struct {
	netns
	t *testing.T
}

// netPod is a pod with traffic capture, an agent and a real Envoy.
type netPod struct {
	*netHost
	Pod
	addr  string
	agent *Agent
	envoy *Process
}

// newPodNetwork returns the namespace that connects pods. It has no proxy.
func newPodNetwork(t *testing.T) *netHost {
	testenv.NeedPrivileges(t)
	testenv.Program(t, "ip")
	n := &netHost{newNetns(t), t}
	n.configure("link add br0 type bridge", "addr add "+podGateway+"/24 dev br0", "link set br0 up")
	return n
}

func (n *netHost) configure(commands ...string) {
	for _, c := range commands {
		n.ip(n.t, c)
	}
}

func (n *netHost) start(name string, command ...string) *Process {
	return StartProcess(n.t, ProcessConfig{
		Name: name, Path: "nsenter", Args: append([]string{"--net=" + n.path()}, command...),
	})
}

func (n *netHost) attach(pod *netHost, link, ip string) {
	n.configure("link add "+link+" type veth peer name eth0 netns "+pod.path(), "link set "+link+" master br0 up")
	pod.configure("addr add "+ip+"/24 dev eth0", "link set eth0 up", "route add default via "+podGateway)
}

// startPod adds a pod to the network. Its service account and its label app are its name.
func (n *netHost) startPod(k *Kube, s *Server, namespace, name, node, ip string, envoyFlags ...string) *netPod {
	return n.startPodWith(k, s, namespace, name, node, ip, podOptions{envoyFlags: envoyFlags})
}

type podOptions struct {
	envoy      string // the tool; empty for the newest
	envoyFlags []string
	resolver   string // its resolv.conf
	labels     map[string]string
	certDir    string // Envoy's user must have access to it
	binary     string // of the capture, the bootstrap and the agent; empty for the program under test
}

func (n *netHost) startPodWith(k *Kube, s *Server, namespace, name, node, ip string, o podOptions) *netPod {
	t := n.t
	binary := cmp.Or(o.binary, ChanceryBinary(t))
	labels := map[string]string{"app": name}
	maps.Copy(labels, o.labels)
	p := &netPod{netHost: &netHost{newNetns(t), t}, Pod: k.RunPod(t, namespace, name, name, node), addr: ip}
	n.attach(p.netHost, name, ip)
	out, err := exec.Command("nsenter", "--net="+p.path(), binary, "proxy", "capture", "--node-ip",
		podGateway).CombinedOutput()
	if err != nil {
		t.Fatalf("proxy capture: %v: %s", err, out)
	}
	pkitest.Must(k.Client.CoreV1().Pods(namespace).Patch(t.Context(), name, types.MergePatchType,
		fmt.Appendf(nil, `{"metadata": {"labels": {%q: %q}}, "status": {"podIP": %q, "podIPs": [{"ip": %[3]q}]}}`,
			mesh.ProxyLabel, mesh.ProxyLabelValue, ip), metav1.PatchOptions{}, "status"))

	if o.labels != nil {
		patch := fmt.Appendf(nil, `{"metadata": {"labels": %s}}`, pkitest.Must(json.Marshal(labels)))
		pkitest.Must(k.Client.CoreV1().Pods(namespace).Patch(t.Context(), name, types.MergePatchType, patch,
			metav1.PatchOptions{}))
	}

	a := StartAgent(t, s, AgentConfig{
		Pod: p.Pod, Token: k.BoundToken(t, p.Pod, time.Hour, audience), TTL: time.Hour,
		Labels: labels, UIDs: []uint32{capture.ProxyUID}, Binary: o.binary,
	})
	p.agent = a
	check(t, os.Chmod(a.dir, 0o755))
	// Envoy's user has no access to the parents of the agent's directory, and maybe none to the tools.
	socket := "/proc/self/fd/8/" + filepath.Base(a.Socket)
	uid := strconv.Itoa(capture.ProxyUID)
	bootstrap := mustRunBinary(t, binary, "proxy", "bootstrap", "--socket", socket, "--pod-ip", ip)
	if out := filepath.Join(o.certDir, "envoy.json"); o.certDir != "" {
		mustRunBinary(t, binary, "proxy", "bootstrap", "--socket", socket, "--pod-ip", ip, "--out", out,
			"--https-cert-dir", o.certDir)
		bootstrap = string(pkitest.Must(os.ReadFile(out)))
	}
	p.envoy = p.start(name+"-envoy", slices.Concat(process.WithResolver(o.resolver), []string{
		"sh", "-c", `exec 9<"$0" 8<"$1" && shift && exec "$@"`, Tool(t, cmp.Or(o.envoy, "envoy")), a.dir,
		"setpriv", "--reuid", uid, "--regid", uid, "--clear-groups", "--pdeathsig", "KILL", "/proc/self/fd/9",
		"--config-yaml", bootstrap, "--concurrency", "1", "--disable-hot-restart", "-l", "warn",
	}, o.envoyFlags)...)
	return p
}

func (n *netHost) serve(port int, handler http.HandlerFunc) {
	server := &http.Server{Handler: handler}
	n.t.Cleanup(func() { server.Close() })
	go server.Serve(n.listen(n.t, fmt.Sprint("0.0.0.0:", port)))
}

// get makes a request with pairs of header names and values. It returns the body, another status than 200, "timeout"
// or "closed".
func (n *netHost) get(url string, headers ...string) string {
	req := pkitest.Must(http.NewRequest(http.MethodGet, url, nil))
	for i := 0; i < len(headers); i += 2 {
		if headers[i+1] != "" {
			req.Header.Set(headers[i], headers[i+1])
		}
	}
	r, err := (&http.Client{Timeout: 20 * time.Second, Transport: &http.Transport{
		DisableKeepAlives: true,
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true},
		DialContext:       func(_ context.Context, _, to string) (net.Conn, error) { return n.Dial("tcp4", to) },
	}}).Do(req)
	if os.IsTimeout(err) {
		return "timeout"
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

// expect waits until get gives a result, while a process runs.
func (n *netHost) expect(running *Process, url, want string, headers ...string) {
	n.t.Helper()
	running.WaitFor(n.t, waitTimeout, url, func() error {
		if got := n.get(url, headers...); got != want {
			return fmt.Errorf("got %q, want %q", got, want)
		}
		return nil
	})
}
