package envoy_test

import (
	"bufio"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// protectedWorkload is an issuer, a workload behind Envoy, and a client of the mesh.
type protectedWorkload struct {
	dir    string
	roots  *x509.CertPool
	client tls.Certificate
	ca     *x509.Certificate
	caKey  *ecdsa.PrivateKey
	http   string // addresses of the workload
	tcp    string
	bundle []byte
}

func newProtectedWorkload(t *testing.T) *protectedWorkload {
	t.Helper()
	w := &protectedWorkload{dir: t.TempDir(), roots: x509.NewCertPool()}
	w.caKey = newKey(t)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "root"}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), URIs: []*url.URL{{Scheme: "spiffe", Host: "cluster.local"}},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, w.caKey.Public(), w.caKey)
	if err != nil {
		t.Fatal(err)
	}
	w.ca, err = x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	w.roots.AddCert(w.ca)
	w.bundle = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	w.client = w.issue(t, "spiffe://cluster.local/ns/foo/sa/client")
	server := w.issue(t, "spiffe://cluster.local/ns/foo/sa/httpbin")
	w.secrets(t, server)
	w.workload(t, server)
	return w
}

func newKey(t *testing.T) *ecdsa.PrivateKey {
	t.Helper()
	return pkitest.NewKey()
}

func (w *protectedWorkload) issue(t *testing.T, id string) tls.Certificate {
	t.Helper()
	u, err := url.Parse(id)
	if err != nil {
		t.Fatal(err)
	}
	key := newKey(t)
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()), URIs: []*url.URL{u}, KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth},
		NotBefore:   time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
	}, w.ca, key.Public(), w.caKey)
	if err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}

// secrets writes the secrets that an agent would serve, as files for Envoy's file-based SDS.
func (w *protectedWorkload) secrets(t *testing.T, server tls.Certificate) {
	t.Helper()
	key, err := x509.MarshalPKCS8PrivateKey(server.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	inline := func(kind string, b []byte) map[string]any {
		return map[string]any{"inline_string": string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: b}))}
	}
	secret := func(name string, more map[string]any) map[string]any {
		more["@type"] = "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret"
		more["name"] = name
		return more
	}
	for name, more := range map[string]map[string]any{
		"default": {"tls_certificate": map[string]any{
			"certificate_chain": inline("CERTIFICATE", server.Certificate[0]), "private_key": inline("PRIVATE KEY", key),
		}},
		"ROOTCA": {"validation_context": map[string]any{"trusted_ca": map[string]any{"inline_string": string(w.bundle)}}},
	} {
		w.write(t, name+".json", map[string]any{"version_info": "1", "resources": []any{secret(name, more)}})
	}
}

func (w *protectedWorkload) write(t *testing.T, name string, v any) string {
	t.Helper()
	b, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(w.dir, name)
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// fromFiles makes the filter chains read their secrets from files instead of an agent. Envoy needs one file per secret.
func (w *protectedWorkload) fromFiles(t *testing.T, l *listenerv3.Listener) {
	t.Helper()
	for _, c := range l.FilterChains {
		if c.TransportSocket == nil {
			continue
		}
		d := &tlsv3.DownstreamTlsContext{}
		if err := c.TransportSocket.GetTypedConfig().UnmarshalTo(d); err != nil {
			t.Fatal(err)
		}
		common := d.CommonTlsContext
		for _, s := range append(common.TlsCertificateSdsSecretConfigs, common.GetValidationContextSdsSecretConfig()) {
			s.SdsConfig = &corev3.ConfigSource{
				ResourceApiVersion: corev3.ApiVersion_V3,
				ConfigSourceSpecifier: &corev3.ConfigSource_PathConfigSource{
					PathConfigSource: &corev3.PathConfigSource{Path: filepath.Join(w.dir, s.Name+".json")},
				},
			}
		}
		a, err := envoy.Pack(d)
		if err != nil {
			t.Fatal(err)
		}
		c.TransportSocket.ConfigType = &corev3.TransportSocket_TypedConfig{TypedConfig: a}
	}
}

// workload responds to HTTP with "http". On its TCP port it responds with "tls" if the client starts a TLS handshake,
// and with "plain" otherwise.
func (w *protectedWorkload) workload(t *testing.T, cert tls.Certificate) {
	t.Helper()
	listen := func() net.Listener {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		return l
	}
	h := listen()
	w.http = h.Addr().String()
	server := &http.Server{Handler: http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(rw, "http %s", r.Header.Get("X-Forwarded-Client-Cert"))
	})}
	go server.Serve(h)
	t.Cleanup(func() { server.Close() })
	l := listen()
	w.tcp = l.Addr().String()
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go answer(c, cert)
		}
	}()
}

func answer(c net.Conn, cert tls.Certificate) {
	defer c.Close()
	c.SetDeadline(time.Now().Add(10 * time.Second))
	first := make([]byte, 1)
	if _, err := io.ReadFull(c, first); err != nil {
		return
	}
	says := "plain"
	speaks := net.Conn(&again{c, first})
	if first[0] == 0x16 { // a TLS handshake record
		says = "tls"
		speaks = tls.Server(speaks, &tls.Config{Certificates: []tls.Certificate{cert}})
	}
	// Read the whole request before closing, or the response may be lost.
	if _, err := bufio.NewReader(speaks).ReadString('\n'); err != nil {
		return
	}
	io.WriteString(speaks, says)
	speaks.Close()
}

// again is a connection that replays the bytes already read from it.
type again struct {
	net.Conn
	first []byte
}

func (a *again) Read(b []byte) (int, error) {
	if len(a.first) > 0 {
		n := copy(b, a.first)
		a.first = a.first[n:]
		return n, nil
	}
	return a.Conn.Read(b)
}

// bootstrap builds an Envoy bootstrap config with the listeners, the workload's clusters and any extra clusters.
func (w *protectedWorkload) bootstrap(t *testing.T, listeners []*listenerv3.Listener, clusters ...json.RawMessage) string {
	t.Helper()
	var ls []json.RawMessage
	for _, l := range listeners {
		b, err := envoy.JSON(l)
		if err != nil {
			t.Fatal(err)
		}
		ls = append(ls, b)
	}
	cluster := func(name, address string) json.RawMessage {
		a := netip.MustParseAddrPort(address)
		c := map[string]any{"name": name, "type": "STATIC", "load_assignment": map[string]any{"cluster_name": name, "endpoints": []any{
			map[string]any{"lb_endpoints": []any{map[string]any{"endpoint": map[string]any{"address": map[string]any{
				"socket_address": map[string]any{"address": a.Addr().String(), "port_value": a.Port()},
			}}}}},
		}}}
		b, err := json.Marshal(c)
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	clusters = append(clusters, cluster("workload-http", w.http), cluster("workload-tcp", w.tcp), cluster("chancery_agent", w.tcp))
	return w.write(t, "bootstrap.json", map[string]any{
		"node":             map[string]any{"id": "test", "cluster": "test"},
		"admin":            map[string]any{"address": map[string]any{"socket_address": map[string]any{"address": "127.0.0.1", "port_value": 0}}},
		"static_resources": map[string]any{"listeners": ls, "clusters": clusters},
	})
}

// start starts an Envoy and waits until its listeners accept connections.
func (w *protectedWorkload) start(t *testing.T, listeners []*listenerv3.Listener, clusters ...json.RawMessage) {
	t.Helper()
	adminFile := filepath.Join(w.dir, "admin")
	p := process.StartEnvoy(t, process.Tool(t, "envoy"), w.bootstrap(t, listeners, clusters...),
		"--admin-address-path", adminFile)
	p.WaitFor(t, process.Timeout, "listeners", func() error {
		admin, err := os.ReadFile(adminFile)
		if err != nil {
			return err
		}
		b, err := process.HTTPGet(http.DefaultClient, "http://"+strings.TrimSpace(string(admin))+"/listeners?format=json")
		if err != nil {
			return err
		}
		if n := strings.Count(string(b), `"name"`); n < len(listeners) {
			return fmt.Errorf("%d listeners of %d", n, len(listeners))
		}
		return nil
	})
}

var loopback = netip.MustParseAddr("127.0.0.1")

var httpbin = policy.Workload{Namespace: "foo", Labels: map[string]string{"app": "httpbin", "version": "v1"}}

var mesh = policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"cluster.local"}, Paths: policy.PathBase}
