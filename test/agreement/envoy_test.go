package agreement_test

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/big"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	bootstrapv3 "github.com/envoyproxy/go-control-plane/envoy/config/bootstrap/v3"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	metav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_to_metadata/v3"
	proxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/proxy_protocol/v3"
	echov3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/echo/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	httpv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	authv3 "github.com/envoyproxy/go-control-plane/envoy/service/auth/v3"
	"google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/policytest"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// TestInvariant9RealEnvoy checks that a real Envoy agrees with Decide. Each case has its compiled listeners at a
// separate address.
func TestInvariant9RealEnvoy(t *testing.T) { process.EachEnvoy(t, agreesWithEnvoy) }

func agreesWithEnvoy(t *testing.T, tool string) {
	path := process.Tool(t, tool)
	b := newTestbed(t)
	config := &bootstrapv3.Bootstrap{StaticResources: b.static(t)}
	policies := 0
	for _, capability := range []policy.Capability{policy.HTTP, policy.TCP} {
		protocol := map[policy.Capability]envoy.Protocol{policy.HTTP: envoy.ProtocolHTTP, policy.TCP: envoy.ProtocolTCP}[capability]
		for _, c := range casesFor(t, tool, capability) {
			policies += len(c.Set.Authorizations)
			config.StaticResources.Listeners = append(config.StaticResources.Listeners, b.listeners(t, c, protocol)...)
		}
	}
	started := time.Now()
	b.start(t, path, config)
	fmt.Printf("real Envoy: %d listeners of %d policies, ready after %v\n", len(config.StaticResources.Listeners), policies, time.Since(started).Round(time.Millisecond))
	for _, capability := range []policy.Capability{policy.HTTP, policy.TCP} {
		name := fmt.Sprintf("real Envoy %s", capability)
		t.Run(string(capability), func(t *testing.T) {
			started := time.Now()
			told := ""
			all := casesFor(t, tool, capability)
			if len(all) < 200 && tool != process.OldestEnvoy {
				t.Fatalf("only %d sets", len(all))
			}
			got := b.askAll(all)
			var n tally
			bad := 0
			for i, c := range all {
				e, err := policy.NewEffective(c.Set)
				if err != nil {
					t.Fatal(err)
				}
				for j, q := range c.Queries {
					want := decided(e, q)
					if a := got[i][j]; a.err != nil || a.outcome != want {
						if bad++; bad <= 30 && told != c.Name {
							told = c.Name
							text, err := policytest.YAML(c.Set)
							if err != nil {
								t.Fatal(err)
							}
							t.Errorf("%s, seed %d: Decide says %s (%s), Envoy %s (%v), for\n%s\nof\n%s", c.Name, policytest.Seed(t), want, e.Decide(q.Query).Why, a.outcome, a.err, q, withoutKeys(text))
						}
						continue
					}
					n.add(&c, want == policy.Allowed)
				}
			}
			if bad > 0 {
				t.Fatalf("%d pairs differ on %s, seed %d", bad, name, policytest.Seed(t))
			}
			if tool != process.OldestEnvoy {
				n.report(t, name, capability)
			} else if fmt.Printf("agreed: %d pairs on the oldest %s\n", n.pairs, name); n.pairs < 2000 {
				t.Errorf("only %d pairs", n.pairs)
			}
			fmt.Printf("%s: %v\n", name, time.Since(started).Round(time.Millisecond))
		})
	}
}

// casesFor returns the cases for an Envoy version. For the oldest, it omits the differences that
// docs/integrations/envoy.md lists and, outside the full suite, keeps one of each cell's two cases.
func casesFor(t *testing.T, tool string, capability policy.Capability) (out []policytest.Case) {
	t.Helper()
	if tool != process.OldestEnvoy {
		return cases(t, capability)
	}
	for i, c := range cases(t, capability) {
		c.Queries = slices.DeleteFunc(slices.Clone(c.Queries), func(q policytest.Query) bool {
			return q.Request != nil && (len(q.Request.Headers["x-role"]) > 1 || strings.Contains(q.Request.Path, ".;"))
		})
		if process.Full() || i%4 == 0 || i%4 == 3 {
			out = append(out, c)
		}
	}
	return out
}

// testbed is what the real Envoy and its clients share.
type testbed struct {
	dir    string
	roots  *x509.CertPool
	certs  map[string]tls.Certificate // by SPIFFE ID
	caPEM  []byte
	server tls.Certificate
	authz  string // address of the external authorizer
	// asZtunnel makes clients name the caller in a PROXY header.
	asZtunnel bool
}

func newTestbed(t *testing.T) *testbed {
	t.Helper()
	b := &testbed{dir: t.TempDir(), certs: map[string]tls.Certificate{}, roots: x509.NewCertPool()}
	key := pkitest.NewKey()
	template := func(n int64) *x509.Certificate {
		return &x509.Certificate{
			SerialNumber: big.NewInt(n), NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
			BasicConstraintsValid: true, KeyUsage: x509.KeyUsageDigitalSignature,
			ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth},
		}
	}
	ca := template(1)
	ca.IsCA = true
	ca.KeyUsage = x509.KeyUsageCertSign
	ca.ExtKeyUsage = nil
	ca.Subject = pkix.Name{CommonName: "agreement"}
	der, err := x509.CreateCertificate(rand.Reader, ca, ca, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	if ca, err = x509.ParseCertificate(der); err != nil {
		t.Fatal(err)
	}
	b.caPEM = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	b.roots.AddCert(ca)
	issue := func(id string) tls.Certificate {
		leaf := template(2)
		u, err := url.Parse(id)
		if err != nil {
			t.Fatal(err)
		}
		leaf.URIs = []*url.URL{u}
		k := pkitest.NewKey()
		der, err := x509.CreateCertificate(rand.Reader, leaf, ca, k.Public(), key)
		if err != nil {
			t.Fatal(err)
		}
		return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: k}
	}
	for _, id := range policytest.IDs() {
		b.certs[id.String()] = issue(id.String())
	}
	b.server = issue("spiffe://cluster.local/ns/foo/sa/web")
	b.authz = b.provider(t)
	return b
}

// provider starts a gRPC external authorizer and returns its address. It allows requests with "x-ext: allow", and
// connections from addresses whose last octet is even.
func (b *testbed) provider(t *testing.T) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer()
	authv3.RegisterAuthorizationServer(s, provider{})
	go s.Serve(l)
	t.Cleanup(s.Stop)
	return l.Addr().String()
}

type provider struct {
	authv3.UnimplementedAuthorizationServer
}

func (provider) Check(_ context.Context, r *authv3.CheckRequest) (*authv3.CheckResponse, error) {
	code := int32(7)
	if h := r.GetAttributes().GetRequest().GetHttp(); h != nil {
		if h.GetHeaders()["x-ext"] == "allow" {
			code = 0
		}
	} else if a, err := netip.ParseAddr(r.GetAttributes().GetSource().GetAddress().GetSocketAddress().GetAddress()); err == nil && a.AsSlice()[3]%2 == 0 {
		code = 0
	}
	return &authv3.CheckResponse{Status: &status.Status{Code: code}}, nil
}

func pack(t *testing.T, m proto.Message) *anypb.Any {
	t.Helper()
	a, err := anypb.New(m)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func inline(data []byte) *corev3.DataSource {
	return &corev3.DataSource{Specifier: &corev3.DataSource_InlineBytes{InlineBytes: data}}
}

// static returns the secrets that the compiled listeners refer to, and the providers' clusters.
func (b *testbed) static(t *testing.T) *bootstrapv3.Bootstrap_StaticResources {
	t.Helper()
	der, err := x509.MarshalPKCS8PrivateKey(b.server.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	out := &bootstrapv3.Bootstrap_StaticResources{Secrets: []*tlsv3.Secret{
		{Name: "default", Type: &tlsv3.Secret_TlsCertificate{TlsCertificate: &tlsv3.TlsCertificate{
			CertificateChain: inline(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: b.server.Certificate[0]})),
			PrivateKey:       inline(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})),
		}}},
		{Name: "ROOTCA", Type: &tlsv3.Secret_ValidationContext{ValidationContext: &tlsv3.CertificateValidationContext{TrustedCa: inline(b.caPEM)}}},
	}}
	at := netip.MustParseAddrPort(b.authz)
	for _, name := range []string{"outbound|9000||authz.foo.svc.cluster.local", "outbound|9001||other.foo.svc.cluster.local"} {
		out.Clusters = append(out.Clusters, &clusterv3.Cluster{
			Name: name, ConnectTimeout: durationpb.New(5 * time.Second), ClusterDiscoveryType: &clusterv3.Cluster_Type{Type: clusterv3.Cluster_STATIC},
			LoadAssignment: &endpointv3.ClusterLoadAssignment{ClusterName: name, Endpoints: []*endpointv3.LocalityLbEndpoints{{
				LbEndpoints: []*endpointv3.LbEndpoint{{HostIdentifier: &endpointv3.LbEndpoint_Endpoint{Endpoint: &endpointv3.Endpoint{
					Address: address(at),
				}}}},
			}}},
			TypedExtensionProtocolOptions: map[string]*anypb.Any{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions": pack(t, &httpv3.HttpProtocolOptions{
				UpstreamProtocolOptions: &httpv3.HttpProtocolOptions_ExplicitHttpConfig_{ExplicitHttpConfig: &httpv3.HttpProtocolOptions_ExplicitHttpConfig{
					ProtocolConfig: &httpv3.HttpProtocolOptions_ExplicitHttpConfig_Http2ProtocolOptions{Http2ProtocolOptions: &corev3.Http2ProtocolOptions{}},
				}},
			})},
		})
	}
	return out
}

func address(a netip.AddrPort) *corev3.Address {
	return &corev3.Address{Address: &corev3.Address_SocketAddress{SocketAddress: &corev3.SocketAddress{
		Address: a.Addr().String(), PortSpecifier: &corev3.SocketAddress_PortValue{PortValue: uint32(a.Port())},
	}}}
}

// listeners returns the compiled listeners that a case's requests use, with their surroundings replaced: the workload
// is a fixed response or an echo, secrets are static, and metadata comes from a header or the PROXY protocol.
func (b *testbed) listeners(t *testing.T, c policytest.Case, p envoy.Protocol) (all []*listenerv3.Listener) {
	t.Helper()
	e, err := policy.NewEffective(c.Set)
	if err != nil {
		t.Fatal(err)
	}
	done := map[netip.AddrPort]bool{}
	for _, q := range c.Queries {
		if done[q.Destination] {
			continue
		}
		done[q.Destination] = true
		l, _, err := envoy.Listener(e, envoy.ListenerOptions{Name: q.Destination.String(), Address: q.Destination, Protocol: p, Upstream: "workload"})
		if err != nil {
			t.Fatal(err)
		}
		for _, chain := range l.FilterChains {
			if s := chain.TransportSocket; s != nil {
				var m tlsv3.DownstreamTlsContext
				if err := s.GetTypedConfig().UnmarshalTo(&m); err != nil {
					t.Fatal(err)
				}
				m.CommonTlsContext.TlsCertificateSdsSecretConfigs[0].SdsConfig = nil
				m.CommonTlsContext.GetValidationContextSdsSecretConfig().SdsConfig = nil
				s.ConfigType = &corev3.TransportSocket_TypedConfig{TypedConfig: pack(t, &m)}
			}
			for i, f := range chain.Filters {
				chain.Filters[i] = workload(t, f)
			}
		}
		if p == envoy.ProtocolTCP {
			l.ListenerFilters = append([]*listenerv3.ListenerFilter{{Name: "proxy", ConfigType: &listenerv3.ListenerFilter_TypedConfig{
				TypedConfig: pack(t, &proxyv3.ProxyProtocol{
					AllowRequestsWithoutProxyProtocol: true,
					Rules: []*proxyv3.ProxyProtocol_Rule{{TlvType: tlvMetadata, OnTlvPresent: &proxyv3.ProxyProtocol_KeyValuePair{
						MetadataNamespace: "envoy.filters.a.b", Key: "c",
					}}},
				}),
			}}}, l.ListenerFilters...)
		}
		all = append(all, l)
	}
	return all
}

const tlvMetadata = 0xe1

// workload replaces a filter's upstream with a fixed HTTP response or a TCP echo.
func workload(t *testing.T, f *listenerv3.Filter) *listenerv3.Filter {
	t.Helper()
	if f.GetTypedConfig().MessageIs(&tcpproxyv3.TcpProxy{}) {
		return &listenerv3.Filter{Name: "envoy.filters.network.echo", ConfigType: &listenerv3.Filter_TypedConfig{TypedConfig: pack(t, &echov3.Echo{})}}
	}
	var m hcmv3.HttpConnectionManager
	if !f.GetTypedConfig().MessageIs(&m) {
		return f
	}
	if err := f.GetTypedConfig().UnmarshalTo(&m); err != nil {
		t.Fatal(err)
	}
	m.RouteSpecifier = &hcmv3.HttpConnectionManager_RouteConfig{RouteConfig: &routev3.RouteConfiguration{VirtualHosts: []*routev3.VirtualHost{{
		Name: "workload", Domains: []string{"*"}, Routes: []*routev3.Route{{
			Match:  &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: ""}},
			Action: &routev3.Route_DirectResponse{DirectResponse: &routev3.DirectResponseAction{Status: 200}},
		}},
	}}}}
	m.HttpFilters = append([]*hcmv3.HttpFilter{{Name: "metadata", ConfigType: &hcmv3.HttpFilter_TypedConfig{TypedConfig: pack(t, &metav3.Config{
		RequestRules: []*metav3.Config_Rule{{Header: "x-meta", OnHeaderPresent: &metav3.Config_KeyValuePair{
			MetadataNamespace: "envoy.filters.a.b", Key: "c", Type: metav3.Config_STRING,
		}}},
	})}}}, m.HttpFilters...)
	return &listenerv3.Filter{Name: f.Name, ConfigType: &listenerv3.Filter_TypedConfig{TypedConfig: pack(t, &m)}}
}

func (b *testbed) start(t *testing.T, path string, config *bootstrapv3.Bootstrap) {
	t.Helper()
	data, err := protojson.Marshal(config)
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(b.dir, "envoy.json")
	if err := os.WriteFile(file, data, 0o600); err != nil {
		t.Fatal(err)
	}
	p := process.Start(t, process.Config{Name: "envoy", Path: path, Args: []string{"-c", file, "--concurrency", "2", "--use-dynamic-base-id", "-l", "error"}})
	last := config.StaticResources.Listeners[len(config.StaticResources.Listeners)-1].GetName()
	p.WaitFor(t, process.Timeout, "accepts connections at "+last, func() error {
		c, err := net.Dial("tcp", last)
		if err == nil {
			c.Close()
		}
		return err
	})
}

// answer is the result of a query.
type answer struct {
	outcome policy.Outcome
	err     error
}

// askAll sends the queries of all cases to Envoy, eight cases at a time.
func (b *testbed) askAll(all []policytest.Case) [][]answer {
	out := make([][]answer, len(all))
	var wg sync.WaitGroup
	turns := make(chan struct{}, 8)
	for i, c := range all {
		wg.Go(func() {
			turns <- struct{}{}
			defer func() { <-turns }()
			clients := map[string]*client{}
			for _, q := range c.Queries {
				o, err := b.ask(clients, q)
				out[i] = append(out[i], answer{o, err})
			}
			for _, c := range clients {
				c.Close()
			}
		})
	}
	wg.Wait()
	return out
}

// client is a connection that is reused for HTTP requests from the same peer.
type client struct {
	net.Conn
	r *bufio.Reader
}

const waitTimeout = 20 * time.Second

func (b *testbed) ask(clients map[string]*client, q policytest.Query) (policy.Outcome, error) {
	if q.Request == nil {
		return b.askTCP(q)
	}
	key := fmt.Sprint(q.Destination, q.Peer.ID, q.Peer.ServerName, q.Peer.Source)
	c := clients[key]
	err := error(nil)
	reused := c != nil
	if c == nil {
		conn, err := b.dial(q)
		if err != nil {
			return refused(err)
		}
		c = &client{conn, bufio.NewReader(conn)}
	}
	delete(clients, key)
	res, err := c.send(q)
	if err != nil {
		c.Close()
		if reused { // Envoy may have closed it after the previous request
			return b.ask(clients, q)
		}
		return refused(err)
	}
	if res.Close {
		c.Close()
	} else {
		clients[key] = c
	}
	switch res.StatusCode {
	case 200:
		return policy.Allowed, nil
	case 400, 401, 403:
		return policy.Denied, nil
	}
	return "", fmt.Errorf("status %s", res.Status)
}

// refused treats a connection that Envoy closed as a denial, and a timeout or dial error as a test failure.
func refused(err error) (policy.Outcome, error) {
	var timeout net.Error
	var op *net.OpError
	if (errors.As(err, &timeout) && timeout.Timeout()) || (errors.As(err, &op) && op.Op == "dial") {
		return "", err
	}
	return policy.Denied, nil
}

// send writes a request verbatim, which http.Client would not.
func (c *client) send(q policytest.Query) (*http.Response, error) {
	var b bytes.Buffer
	fmt.Fprintf(&b, "%s %s HTTP/1.1\r\nHost: %s\r\n", q.Request.Method, q.Request.Path, q.Request.Host)
	for _, name := range slices.Sorted(maps.Keys(q.Request.Headers)) {
		for _, v := range q.Request.Headers[name] {
			fmt.Fprintf(&b, "%s: %s\r\n", name, v)
		}
	}
	b.WriteString("Content-Length: 0\r\n\r\n")
	if err := c.SetDeadline(time.Now().Add(waitTimeout)); err != nil {
		return nil, err
	}
	if _, err := c.Write(b.Bytes()); err != nil {
		return nil, err
	}
	res, err := http.ReadResponse(c.r, &http.Request{Method: q.Request.Method})
	if err != nil {
		return nil, err
	}
	_, err = io.Copy(io.Discard, res.Body)
	return res, err
}

// dial connects from the query's source address, with TLS if the query's peer uses it.
func (b *testbed) dial(q policytest.Query) (net.Conn, error) {
	if b.asZtunnel {
		return dialAsZtunnel(q)
	}
	d := net.Dialer{Timeout: waitTimeout, LocalAddr: net.TCPAddrFromAddrPort(netip.AddrPortFrom(q.Peer.Source, 0))}
	c, err := d.Dial("tcp", q.Destination.String())
	if err != nil {
		return nil, err
	}
	if err := c.SetDeadline(time.Now().Add(waitTimeout)); err != nil {
		return nil, err
	}
	if q.Request == nil && q.Peer.Remote.IsValid() {
		if _, err := c.Write(proxyHeader(q)); err != nil {
			return nil, err
		}
	}
	if q.Peer.ID.IsZero() && !q.PlainTLS {
		return c, nil
	}
	config := &tls.Config{RootCAs: b.roots, InsecureSkipVerify: true, ServerName: q.Peer.ServerName}
	if !q.PlainTLS {
		config.Certificates = []tls.Certificate{b.certs[q.Peer.ID.String()]}
		config.NextProtos = []string{"istio-http/1.1", "istio", "http/1.1"}
		if q.Request == nil {
			config.NextProtos = []string{"istio-peer-exchange", "istio"}
		}
	}
	echo := &echoed{Conn: c}
	s := tls.Client(echo, config)
	if err := s.Handshake(); err != nil {
		if q.Request == nil && echo.came() {
			return echo, errEchoed
		}
		c.Close()
		return nil, err
	}
	return s, nil
}

// errEchoed means that the workload echoed the ClientHello through a plaintext filter chain, so the connection was
// allowed.
var errEchoed = errors.New("the workload itself answered")

// echoed records the first bytes read from a connection.
type echoed struct {
	net.Conn
	first []byte
}

func (e *echoed) Read(b []byte) (int, error) {
	n, err := e.Conn.Read(b)
	if len(e.first) < 6 {
		e.first = append(e.first, b[:n]...)
	}
	return n, err
}

// came reports whether those bytes are a ClientHello, which a TLS server never sends.
func (e *echoed) came() bool { return len(e.first) >= 6 && e.first[0] == 22 && e.first[5] == 1 }

// ping is long enough that listener filters do not wait for more data.
const ping = "ping, and enough of it that nobody waits for more before it is looked at"

func (b *testbed) askTCP(q policytest.Query) (policy.Outcome, error) {
	c, err := b.dial(q)
	if errors.Is(err, errEchoed) {
		c.Close()
		return policy.Allowed, nil
	}
	if err != nil {
		return refused(err)
	}
	defer c.Close()
	if _, err := c.Write([]byte(ping)); err != nil {
		return refused(err)
	}
	got := make([]byte, len(ping))
	if _, err := io.ReadFull(c, got); err != nil {
		return refused(err)
	}
	if string(got) != ping {
		return "", fmt.Errorf("the echo is %q", got)
	}
	return policy.Allowed, nil
}

// proxyHeader returns a PROXY protocol v2 header with the query's remote address, destination and metadata.
func proxyHeader(q policytest.Query) []byte {
	var tlv []byte
	for _, keys := range q.Peer.Metadata {
		for _, v := range keys {
			tlv = append([]byte{tlvMetadata, 0, byte(len(v))}, v...)
		}
	}
	out := append([]byte("\r\n\r\n\x00\r\nQUIT\n"), 0x21, 0x11, 0, byte(12+len(tlv)))
	out = append(append(out, q.Peer.Remote.AsSlice()...), q.Destination.Addr().AsSlice()...)
	port := q.Destination.Port()
	out = append(out, 0x30, 0x39, byte(port>>8), byte(port))
	return append(out, tlv...)
}
