package linkerd_test

import (
	"bufio"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// proxy is a real Envoy in a network namespace that has the clients' addresses.
type proxy struct {
	name, dir string
	inside    func(func())
	ca        *pkitest.CA
	process   *process.Process
	listeners string     // those in effect, without their address
	address   netip.Addr // a new one for each configuration
}

// startEnvoys returns each tested version of Envoy, or none if they cannot run here.
func startEnvoys(t *testing.T) (all []*proxy) {
	var paths []string
	t.Run("tools", func(t *testing.T) {
		process.SkipShort(t)
		testenv.NeedPrivileges(t)
		for _, name := range []string{"envoy", "envoy-oldest"} {
			paths = append(paths, process.Tool(t, name))
		}
	})
	for _, path := range paths {
		p := &proxy{name: filepath.Base(path), dir: t.TempDir(), inside: newNamespace(t)}
		p.ca = pkitest.New(t, "root", nil, func(s *pkitest.Spec) { s.KeyUsage |= x509.KeyUsageDigitalSignature }) // also serves
		p.address = netip.MustParseAddr("127.1.0.0")
		p.write(t, "cert.pem", pkitest.PEM(p.ca))
		p.write(t, "key.pem", pkitest.KeyPEM(p.ca.Key))
		p.write(t, "lds.json", `{"resources": []}`)
		config := fmt.Sprintf(`{node: {id: a, cluster: a}, dynamic_resources: {lds_config: {path_config_source: {path: %q}}}}`,
			filepath.Join(p.dir, "lds.json"))
		var namespace string
		p.inside(func() { namespace = fmt.Sprintf("--net=/proc/%d/task/%d/ns/net", os.Getpid(), unix.Gettid()) })
		p.process = process.Start(t, process.Config{Name: p.name, Path: "nsenter", Dir: p.dir, Args: []string{
			namespace, path, "--config-yaml", config, "--concurrency", "1", "--disable-hot-restart", "-l", "warn",
		}})
		all = append(all, p)
	}
	return all
}

// newNamespace returns a function that runs its argument in a new network namespace.
func newNamespace(t *testing.T) func(func()) {
	jobs := make(chan func())
	ready := make(chan error)
	go func() {
		runtime.LockOSThread()
		home, err := os.Open("/proc/thread-self/ns/net")
		if err == nil {
			defer home.Close()
			err = unix.Unshare(unix.CLONE_NEWNET)
		}
		if err == nil {
			err = addAddresses()
		}
		ready <- err
		for job := range jobs {
			job()
		}
		if unix.Setns(int(home.Fd()), unix.CLONE_NEWNET) == nil {
			runtime.UnlockOSThread()
		}
	}()
	t.Cleanup(func() { close(jobs) })
	if err := <-ready; err != nil {
		t.Fatalf("creating a network namespace: %v", err)
	}
	return func(job func()) {
		done := make(chan struct{})
		jobs <- func() { job(); close(done) }
		<-done
	}
}

func addAddresses() error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	up := pkitest.Must(unix.NewIfreq("lo"))
	up.SetUint16(unix.IFF_UP)
	if err := unix.IoctlIfreq(fd, unix.SIOCSIFFLAGS, up); err != nil {
		return err
	}
	added := map[string]bool{"127.0.0.1": true}
	for _, forms := range clients {
		if address := forms[0].address; !added[address] {
			added[address] = true
			alias := pkitest.Must(unix.NewIfreq(fmt.Sprint("lo:", len(added))))
			if err := alias.SetInet4Addr(netip.MustParseAddr(address).AsSlice()); err != nil {
				return err
			}
			if err := unix.IoctlIfreq(fd, unix.SIOCSIFADDR, alias); err != nil {
				return err
			}
		}
	}
	return nil
}

func (p *proxy) write(t *testing.T, name, content string) {
	path := filepath.Join(p.dir, name)
	if err := os.WriteFile(path+".new", []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(path+".new", path); err != nil {
		t.Fatal(err)
	}
}

const (
	extensions = "type.googleapis.com/envoy.extensions."
	listener   = `{"resources": [{"@type": "type.googleapis.com/envoy.config.listener.v3.Listener", "name": "ADDRESS",
		"address": {"socket_address": {"address": "ADDRESS", "port_value": %d}},
		"listener_filters": [{"name": "tls",
			"typed_config": {"@type": "` + extensions + `filters.listener.tls_inspector.v3.TlsInspector"}}],
		"filter_chains": [{"filters": [%[2]s]}, {"filters": [%[2]s], "filter_chain_match": {"transport_protocol": "tls"},
			"transport_socket": {"name": "tls", "typed_config": {
				"@type": "` + extensions + `transport_sockets.tls.v3.DownstreamTlsContext",
				"require_client_certificate": false,
				"common_tls_context": {"validation_context": {"trusted_ca": {"filename": "cert.pem"}},
					"tls_certificates": [
						{"certificate_chain": {"filename": "cert.pem"}, "private_key": {"filename": "key.pem"}}]}}}}]}]}`
	manager = `{"name": "http", "typed_config": {
		"@type": "` + extensions + `filters.network.http_connection_manager.v3.HttpConnectionManager",
		"stat_prefix": "in", "normalize_path": true,
		"local_reply_config": {"body_format": {"text_format_source": {"inline_string": "%%RESPONSE_CODE_DETAILS%%"}}},
		"route_config": {"virtual_hosts": [{"name": "all", "domains": ["*"],
			"routes": [{"match": {"prefix": "/"}, "direct_response": {"status": 200}}]}]},
		"http_filters": [%s{"name": "router", "typed_config": {"@type": "` + extensions + `filters.http.router.v3.Router"}}]}}`
	echo = `{"name": "echo", "typed_config": {"@type": "` + extensions + `filters.network.echo.v3.Echo"}}`
)

// configure makes Envoy enforce the set on the query's port.
func (p *proxy) configure(t *testing.T, e *policy.Effective, q policy.Query) {
	t.Helper()
	config, err := envoy.Compile(e, envoy.Options{})
	if err != nil {
		t.Fatal(err)
	}
	var http, tcp string
	for _, f := range config.HTTP {
		http += protojson.Format(f) + ","
	}
	for _, f := range config.TCP {
		tcp += protojson.Format(f) + ","
	}
	filters := fmt.Sprintf(manager, http)
	if q.Request == nil {
		filters = tcp + echo
	}
	listeners := fmt.Sprintf(listener, q.Destination.Port(), filters)
	if listeners == p.listeners {
		return
	}
	p.listeners = listeners
	p.address = p.address.Next()
	p.write(t, "lds.json", strings.ReplaceAll(listeners, "ADDRESS", p.address.String()))
	p.process.WaitFor(t, process.Timeout, "the new listener", func() error {
		conn, err := p.dial("127.0.0.1", q.Destination.Port())
		if err == nil {
			conn.Close()
		}
		return err
	})
}

func (p *proxy) dial(from string, port uint16) (conn net.Conn, err error) {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
	p.inside(func() { conn, err = dialer.Dial("tcp", netip.AddrPortFrom(p.address, port).String()) })
	return conn, err
}

func (p *proxy) certificate(c client) tls.Certificate {
	key := pkitest.NewKey()
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotBefore: time.Now().Add(-time.Minute), NotAfter: time.Now().Add(time.Hour),
	}
	if c.dns != "" {
		template.Subject.CommonName = c.dns
		template.DNSNames = []string{c.dns}
	}
	if c.id != "" {
		template.URIs = []*url.URL{pkitest.Must(url.Parse(c.id))}
	}
	der := pkitest.Must(x509.CreateCertificate(rand.Reader, template, p.ca.Cert, key.Public(), p.ca.Key))
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}

// ask sends the query, and returns Envoy's decision and, for a request, its reason.
func (p *proxy) ask(t *testing.T, e *policy.Effective, c client, q policy.Query) (policy.Outcome, string) {
	t.Helper()
	p.configure(t, e, q)
	conn, err := p.dial(c.address, q.Destination.Port())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(time.Minute))
	if c.dns != "" || c.id != "" {
		conn = tls.Client(conn, &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{p.certificate(c)}})
	} else if c.tls {
		conn = tls.Client(conn, &tls.Config{InsecureSkipVerify: true})
	}
	r := q.Request
	if r == nil {
		fmt.Fprint(conn, "hello, world\n")
		if _, err := conn.Read(make([]byte, 1)); os.IsTimeout(err) {
			t.Fatal(err)
		} else if err != nil {
			return policy.Denied, err.Error()
		}
		return policy.Allowed, ""
	}
	var head strings.Builder
	fmt.Fprintf(&head, "%s %s HTTP/1.1\r\nHost: %s\r\n", r.Method, r.Path, r.Host)
	http.Header(r.Headers).Write(&head)
	fmt.Fprint(conn, head.String()+"\r\n")
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatalf("%v: %v\n%s", c, err, p.process.LogTail(5))
	}
	details, _ := io.ReadAll(response.Body)
	switch response.StatusCode {
	case http.StatusOK:
		return policy.Allowed, string(details)
	case http.StatusForbidden:
		return policy.Denied, string(details)
	}
	t.Fatalf("%s answers %s: %s", p.name, response.Status, details)
	return "", ""
}
