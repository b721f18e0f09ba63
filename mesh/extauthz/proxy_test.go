package extauthz_test

import (
	"crypto/ecdsa"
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
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/mesh/extauthz"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

type object = map[string]any

// authority makes certificates.
type authority struct {
	key  *ecdsa.PrivateKey
	cert *x509.Certificate
	n    int64
}

func newAuthority(t testing.TB) *authority {
	t.Helper()
	a := &authority{}
	a.key, a.cert = a.make(t, &x509.Certificate{IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign, Subject: pkix.Name{CommonName: "test"}})
	return a
}

func (a *authority) make(t testing.TB, template *x509.Certificate) (*ecdsa.PrivateKey, *x509.Certificate) {
	t.Helper()
	key := pkitest.NewKey()
	a.n++
	template.SerialNumber = big.NewInt(a.n)
	template.NotBefore = time.Now().Add(-time.Hour)
	template.NotAfter = time.Now().Add(time.Hour)
	parent := template
	signer := key
	if a.cert != nil {
		parent = a.cert
		signer = a.key
	}
	cert := pkitest.Sign(template, parent, &key.PublicKey, signer)
	return key, cert
}

// leaf is a certificate with one URI.
func (a *authority) leaf(t testing.TB, uri string) tls.Certificate {
	t.Helper()
	u, err := url.Parse(uri)
	if err != nil {
		t.Fatal(err)
	}
	key, cert := a.make(t, &x509.Certificate{URIs: []*url.URL{u}, KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth}})
	return tls.Certificate{Certificate: [][]byte{cert.Raw}, PrivateKey: key}
}

func writePEM(t testing.TB, file, kind string, der []byte) string {
	t.Helper()
	if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// kind is a listener of the Envoy that asks the service.
type kind struct {
	name string
	http bool
	tls  bool
	// tells: the proxy tells SNI, metadata and the client's address.
	tells    bool
	provider bool     // it asks as a provider of CUSTOM
	port     int      // that it says is the workload's; 0: none
	compiled []object // filters that are used in place of a check of every request or connection
	listen   int
}

var kinds = []*kind{
	{name: "http mtls", http: true, tls: true, tells: true},
	{name: "http plain", http: true, tells: true},
	{name: "http mtls silent", http: true, tls: true},
	{name: "http port", http: true, tls: true, tells: true, port: 8080},
	{name: "http provider", http: true, tls: true, tells: true, provider: true},
	{name: "tcp mtls", tls: true, tells: true},
	{name: "tcp plain", tells: true},
	{name: "tcp mtls silent", tls: true},
}

// node is a running Envoy, the service that it asks, and the workload behind it.
type node struct {
	authority *authority
	kinds     map[string]*kind
}

// came is what the workload got.
type came struct {
	Path    string
	Headers http.Header
}

func serve(t testing.TB, dir string, cfg extauthz.Config) string {
	t.Helper()
	path := filepath.Join(dir, "agent")
	ln, err := socket.Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	g := grpc.NewServer(grpc.Creds(socket.Credentials{}))
	extauthz.New(cfg).Register(g)
	done := make(chan struct{})
	go func() { defer close(done); g.Serve(ln) }()
	t.Cleanup(func() { g.Stop(); <-done })
	return path
}

func startNode(t *testing.T, cfg extauthz.Config, kinds []*kind) *node {
	t.Helper()
	envoy := process.Tool(t, "envoy")
	dir, err := os.MkdirTemp("", "authz") // a socket's path must be short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	n := &node{authority: newAuthority(t), kinds: map[string]*kind{}}
	own := n.authority.leaf(t, "spiffe://td/ns/server/sa/server")
	keyDER, err := x509.MarshalPKCS8PrivateKey(own.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	tlsContext := object{
		"@type":                      "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext",
		"require_client_certificate": true,
		"common_tls_context": object{
			"tls_certificates": []object{{
				"certificate_chain": object{"filename": writePEM(t, dir+"/cert.pem", "CERTIFICATE", own.Certificate[0])},
				"private_key":       object{"filename": writePEM(t, dir+"/key.pem", "PRIVATE KEY", keyDER)},
			}},
			"validation_context": object{"trusted_ca": object{"filename": writePEM(t, dir+"/ca.pem", "CERTIFICATE", n.authority.cert.Raw)}},
		},
	}
	var listeners []object
	for _, k := range kinds {
		k.listen, err = process.FreePort()
		if err != nil {
			t.Fatal(err)
		}
		n.kinds[k.name] = k
		listeners = append(listeners, k.listener(tlsContext))
	}
	agent := serve(t, dir, cfg)
	config := object{
		"static_resources": object{"listeners": listeners, "clusters": []object{
			cluster("echo", pipe(echoHTTP(t, dir)), false), cluster("tcp", pipe(echoTCP(t, dir)), false), cluster("agent", pipe(agent), true),
		}},
		"admin": object{"address": pipe(dir + "/admin")},
	}
	data, err := json.Marshal(config)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(dir+"/envoy.json", data, 0o600); err != nil {
		t.Fatal(err)
	}
	p := process.StartEnvoy(t, envoy, dir+"/envoy.json", "--service-node", "n", "--service-cluster", "c")
	for _, k := range kinds {
		p.WaitFor(t, process.Timeout, "listens", func() error {
			c, err := net.Dial("tcp", fmt.Sprintf("127.0.0.1:%d", k.listen))
			if err != nil {
				return err
			}
			return c.Close()
		})
	}
	return n
}

func pipe(path string) object { return object{"pipe": object{"path": path}} }

func cluster(name string, address object, http2 bool) object {
	c := object{"name": name, "load_assignment": object{"cluster_name": name, "endpoints": []object{{
		"lb_endpoints": []object{{"endpoint": object{"address": address}}},
	}}}}
	if http2 {
		c["typed_extension_protocol_options"] = object{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions": object{
			"@type":                "type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions",
			"explicit_http_config": object{"http2_protocol_options": object{}},
		}}
	}
	return c
}

func echoHTTP(t testing.TB, dir string) string {
	ln, err := net.Listen("unix", dir+"/echo")
	if err != nil {
		t.Fatal(err)
	}
	s := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		json.NewEncoder(w).Encode(came{r.RequestURI, r.Header})
	})}
	go s.Serve(ln)
	t.Cleanup(func() { s.Close() })
	return dir + "/echo"
}

func echoTCP(t testing.TB, dir string) string {
	ln, err := net.Listen("unix", dir+"/tcp")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			go func() { defer c.Close(); io.Copy(c, c) }()
		}
	}()
	return dir + "/tcp"
}

func (k *kind) listener(tlsContext object) object {
	var metadata []object
	add := func(key, value string) { metadata = append(metadata, object{"key": key, "value": value}) }
	if k.provider {
		add(extauthz.MetadataProvider, "agent")
	}
	if k.port != 0 {
		add(extauthz.MetadataPort, fmt.Sprint(k.port))
	}
	if k.tells {
		add(extauthz.MetadataRemote, "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%")
	}
	service := object{"envoy_grpc": object{"cluster_name": "agent"}, "timeout": "5s"}
	if metadata != nil {
		service["initial_metadata"] = metadata
	}
	check := object{"transport_api_version": "V3", "grpc_service": service, "failure_mode_allow": true, "include_tls_session": k.tells}
	if k.tells {
		check["metadata_context_namespaces"] = []string{"test"}
	}
	filters := []object{}
	if k.http {
		check["@type"] = "type.googleapis.com/envoy.extensions.filters.http.ext_authz.v3.ExtAuthz"
		check["encode_raw_headers"] = k.tells
		filters = append(filters, object{"name": "http", "typed_config": object{
			"@type":       "type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager",
			"stat_prefix": "in", "codec_type": "HTTP1", "normalize_path": true, "use_remote_address": false,
			"http_filters": slices.Concat([]object{{"name": "metadata", "typed_config": object{
				"@type":    "type.googleapis.com/envoy.extensions.filters.http.set_metadata.v3.Config",
				"metadata": []object{{"metadata_namespace": "test", "value": object{"k": "v", "n": 5}}},
			}}}, k.or(check), []object{{"name": "router", "typed_config": object{
				"@type": "type.googleapis.com/envoy.extensions.filters.http.router.v3.Router", "suppress_envoy_headers": true,
			}}}),
			"route_config": object{"virtual_hosts": []object{{"name": "all", "domains": []string{"*"},
				"routes": []object{{"match": object{"prefix": "/"}, "route": object{"cluster": "echo"}}}}}},
		}})
	} else {
		check["@type"] = "type.googleapis.com/envoy.extensions.filters.network.ext_authz.v3.ExtAuthz"
		check["stat_prefix"] = "check"
		filters = append(k.or(check), object{"name": "tcp", "typed_config": object{
			"@type": "type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy", "stat_prefix": "tcp", "cluster": "tcp",
		}})
	}
	chain := object{"filters": filters}
	l := object{"name": k.name, "address": object{"socket_address": object{"address": "127.0.0.1", "port_value": k.listen}}, "filter_chains": []object{chain}}
	if k.tls {
		chain["transport_socket"] = object{"name": "tls", "typed_config": tlsContext}
		l["listener_filters"] = []object{{"name": "inspect", "typed_config": object{"@type": "type.googleapis.com/envoy.extensions.filters.listener.tls_inspector.v3.TlsInspector"}}}
	}
	return l
}

// or returns the filters of the listener.
func (k *kind) or(check object) []object {
	if k.compiled != nil {
		return k.compiled
	}
	return []object{{"name": "check", "typed_config": check}}
}

// dial connects as a client.
func (n *node) dial(t testing.TB, k *kind, source string, cert *tls.Certificate, serverName string) net.Conn {
	t.Helper()
	d := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(source)}, Timeout: 10 * time.Second}
	c, err := d.Dial("tcp", fmt.Sprintf("127.0.0.1:%d", k.listen))
	if err != nil {
		t.Fatal(err)
	}
	c.SetDeadline(time.Now().Add(30 * time.Second))
	if !k.tls {
		return c
	}
	config := &tls.Config{InsecureSkipVerify: true, ServerName: serverName} // the proxy is our own, and it is not what is tested
	if cert != nil {
		config.Certificates = []tls.Certificate{*cert}
	}
	return tls.Client(c, config)
}
