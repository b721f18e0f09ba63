package ads_test

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/mesh/inject/drain"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const (
	clientIP, webIP = "192.0.2.1", "192.0.2.2"
	// The ports of the application in the pod web. The proxy does not capture barePort.
	httpPort, otherHTTPPort, greeterPort, tlsPort, barePort, bareTLSPort = 8080, 8081, 3306, 8443, 9080, 9443
)

// pod is a network namespace with an agent and a real Envoy.
type pod struct {
	*agent
	netns *os.File
	envoy *process.Process
	// resolver is the file with its resolv.conf, or empty.
	resolver string
	// tool is its Envoy.
	tool string
	// flags are further arguments of Envoy.
	flags []string
}

// podPair is two connected pods.
type podPair struct {
	client, web *pod
	table       *mesh.Table
	ca          *pkitest.CA
}

func newPodPair(t *testing.T) *podPair {
	process.SkipShort(t)
	testenv.NeedPrivileges(t)
	testenv.Program(t, "ip")
	w := &podPair{table: new(mesh.Table), ca: pkitest.New(t, "root", nil)}
	w.client, w.web = w.newPod(t, "client"), w.newPod(t, "web")
	w.client.ip(fmt.Sprintf("link add eth0 type veth peer name eth0 netns /proc/%d/fd/%d",
		os.Getpid(), w.web.netns.Fd()))
	w.web.ip("link set lo up", "link set eth0 up", "addr add "+webIP+"/24 dev eth0",
		"addr add fd00::2/64 dev eth0 nodad")
	w.client.ip("link set lo up", "link set eth0 up", "addr add "+clientIP+"/24 dev eth0",
		"addr add fd00::1/64 dev eth0 nodad", "route add default via "+webIP)
	w.serveApplication()
	return w
}

func (w *podPair) newPod(t *testing.T, account string) *pod {
	p := &pod{agent: newAgent(t, w.ca, account, w.table), tool: "envoy"}
	must(t, onThread(func() (err error) {
		if err = unix.Unshare(unix.CLONE_NEWNET); err == nil {
			p.netns, err = os.Open("/proc/thread-self/ns/net")
		}
		return err
	}))
	t.Cleanup(func() { p.netns.Close() })
	return p
}

// onThread runs f on a thread, which then returns to its network namespace.
func onThread(f func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	home, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return err
	}
	defer home.Close()
	defer func() {
		if err := unix.Setns(int(home.Fd()), unix.CLONE_NEWNET); err != nil {
			panic(err)
		}
	}()
	return f()
}

func (p *pod) inside(f func() error) error {
	return onThread(func() error {
		if err := unix.Setns(int(p.netns.Fd()), unix.CLONE_NEWNET); err != nil {
			return err
		}
		return f()
	})
}

func (p *pod) ip(commands ...string) {
	must(p.t, p.inside(func() error {
		cmd := exec.Command("ip", "-batch", "-")
		cmd.Stdin = strings.NewReader(strings.Join(commands, "\n"))
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	}))
}

// startCaptured starts both proxies, with traffic capture.
func (w *podPair) startCaptured() {
	for p, ips := range map[*pod][2]string{w.client: {clientIP, "fd00::1"}, w.web: {webIP, "fd00::2"}} {
		must(p.t, p.inside(func() error {
			node := []netip.Addr{netip.MustParseAddr("192.0.2.99")}
			return capture.Apply(node, capture.Exclusions{InboundPorts: []uint16{barePort, bareTLSPort}})
		}))
		p.startEnvoy(ads.Proxy{IPs: []netip.Addr{netip.MustParseAddr(ips[0]), netip.MustParseAddr(ips[1])}})
	}
	w.client.awaitReady()
	w.web.awaitReady()
}

func (p *pod) startEnvoy(proxy ads.Proxy) {
	proxy.Ready = netip.AddrPortFrom(netip.IPv4Unspecified(), ads.ReadyPort)
	file := filepath.Join(p.dir, "envoy.json")
	admin := netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), ads.AdminPort)
	bootstrap := pkitest.Must(proxy.Bootstrap(p.socket(), ads.Admin{Port: admin}))
	must(p.t, os.WriteFile(file, bootstrap, 0o644))
	p.runEnvoy(file)
}

func (p *pod) runEnvoy(file string) {
	uid := strconv.Itoa(capture.ProxyUID)
	// Envoy's user may have no access to the directory of the tools.
	p.envoy = process.Start(p.t, process.Config{Name: p.account, Path: "sh", Dir: p.dir, Args: slices.Concat([]string{
		"-c", `exec 9<"$0" && exec "$@"`, process.Tool(p.t, p.tool),
	}, process.WithResolver(p.resolver), []string{
		"nsenter", fmt.Sprintf("--net=/proc/%d/fd/%d", os.Getpid(), p.netns.Fd()),
		"setpriv", "--reuid", uid, "--regid", uid, "--clear-groups", "--pdeathsig", "KILL", "/proc/self/fd/9",
		"-c", file, "--concurrency", "1", "--disable-hot-restart", "-l", "warn", "--file-flush-interval-msec", "20",
	}, drain.EnvoyArgs(p.dir), p.flags)})
}

func (p *pod) awaitReady() {
	p.t.Helper()
	p.expect("readiness", "", func() string { return p.get(captured, "http://127.0.0.1:15021/healthz/ready") })
}

// expect waits until a call gives a result.
func (p *pod) expect(what, want string, call func() string) {
	p.t.Helper()
	p.envoy.WaitFor(p.t, process.Timeout, what, func() error {
		if got := call(); got != want {
			return fmt.Errorf("got %q, want %q; %s", got, want, p.Server)
		}
		return nil
	})
}

// Users whose connections go through the pod's proxy, and around it.
const captured, uncaptured = 0, capture.ProxyUID

func (p *pod) dial(uid int, address string) (conn net.Conn, _ error) {
	err := p.inside(func() (err error) {
		unix.Setfsuid(uid) // of this thread; it becomes the socket's owner
		defer unix.Setfsuid(0)
		conn, err = net.DialTimeout("tcp", address, ioTimeout)
		return err
	})
	return conn, err
}

func (p *pod) transport(uid int) *http.Transport {
	return &http.Transport{
		DialContext:     func(_ context.Context, _, address string) (net.Conn, error) { return p.dial(uid, address) },
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
	}
}

// get makes a request on a new connection. It returns the body, another status than 200, or "closed".
func (p *pod) get(uid int, url string) string {
	transport := p.transport(uid)
	defer transport.CloseIdleConnections()
	return fetch(transport, url)
}

func fetch(transport *http.Transport, url string) string {
	r, err := (&http.Client{Transport: transport, Timeout: ioTimeout}).Get(url)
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

// greeting returns what a server says first, or "closed".
func (p *pod) greeting(uid int, address string) string {
	conn, err := p.dial(uid, address)
	if err != nil {
		return "closed"
	}
	defer conn.Close()
	return readLine(conn)
}

func readLine(conn net.Conn) string {
	conn.SetDeadline(time.Now().Add(ioTimeout))
	line, err := bufio.NewReader(conn).ReadString('\n')
	if os.IsTimeout(err) {
		return "timeout"
	}
	return cmp.Or(strings.TrimSpace(line), "closed")
}

// serveApplication starts the servers of the pod web. HTTP answers with how the caller was authenticated.
func (w *podPair) serveApplication() {
	listen := func(port int) (l net.Listener) {
		must(w.web.t, w.web.inside(func() (err error) {
			l, err = net.Listen("tcp", fmt.Sprint("[::]:", port))
			return err
		}))
		w.web.t.Cleanup(func() { l.Close() })
		return l
	}
	server := &http.Server{Protocols: new(http.Protocols), ErrorLog: log.New(io.Discard, "", 0)}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	server.Handler = http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		_, caller, mtls := strings.Cut(r.Header.Get("X-Forwarded-Client-Cert"), "URI="+id(""))
		switch {
		case r.URL.Path == "/version":
			fmt.Fprint(out, r.Proto)
		case mtls:
			fmt.Fprint(out, "mtls ", caller)
		case r.TLS == nil:
			fmt.Fprint(out, "plain")
		default:
			fmt.Fprintf(out, "tls %q %d", r.TLS.ServerName, len(r.TLS.PeerCertificates))
		}
	})
	w.web.t.Cleanup(func() { server.Close() })
	own := issue(w.ca, "own")
	config := &tls.Config{
		Certificates: []tls.Certificate{{Certificate: [][]byte{own.Chain[0].Raw}, PrivateKey: own.Key}},
		ClientAuth:   tls.VerifyClientCertIfGiven, ClientCAs: x509.NewCertPool(),
	}
	config.ClientCAs.AddCert(w.ca.Cert)
	for _, port := range []int{httpPort, otherHTTPPort, barePort} {
		go server.Serve(listen(port))
	}
	for _, port := range []int{tlsPort, bareTLSPort} {
		go server.Serve(tls.NewListener(listen(port), config))
	}
	greeter := listen(greeterPort)
	go func() {
		for c, err := greeter.Accept(); err == nil; c, err = greeter.Accept() {
			go func() {
				defer c.Close()
				fmt.Fprintln(c, "hello")
				io.Copy(c, c)
			}()
		}
	}()
}
