package ads_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// The proxy's ports in these tests, and the port of an application with an endless download.
const proxiedHTTP, proxiedTCP, proxiedDownload, downloadPort = 7090, 7306, 7100, 9100

// startOwn starts an Envoy that is configured to close connections as docs/integrations/envoy.md describes. It has the
// same ports as that of startGenerated, and also accepts TLS clients without a certificate.
func (p *pod) startOwn() {
	const extensions = `"@type": type.googleapis.com/envoy.extensions.`
	const agent = `{api_config_source: {api_type: GRPC, transport_api_version: V3,
		grpc_services: [{envoy_grpc: {cluster_name: chancery_agent}}]}, resource_api_version: V3}`
	reports := func(kind, more string, port int) string {
		return fmt.Sprintf(`access_log_options: {access_log_flush_interval: %gs}, access_log: [{name: agent,
			filter: {log_type_filter: {types: [TcpPeriodic, DownstreamPeriodic]}},
			typed_config: {%saccess_loggers.grpc.v3.%sGrpcAccessLogConfig, %s common_config: {
			log_name: "chancery.tcp.close@%d", filter_state_objects_to_log: [wasm.chancery_handle],
			buffer_size_bytes: 1073741824, grpc_service: {envoy_grpc: {cluster_name: chancery_agent}}}}}]`,
			ads.ReportEvery().Seconds(), extensions, kind, more, port)
	}
	var clusters, listeners []string
	for listen, port := range map[int]int{proxiedHTTP: streamPort, proxiedTCP: greeterPort, proxiedDownload: downloadPort} {
		cluster := fmt.Sprint("app", port)
		proxy := `filters.network.tcp_proxy.v3.TcpProxy, cluster: ` + cluster + `, ` + reports("Tcp", "", port)
		if listen == proxiedHTTP {
			proxy = `filters.network.http_connection_manager.v3.HttpConnectionManager, max_request_headers_kb: 1024,
				upgrade_configs: [{upgrade_type: websocket}], route_config: {virtual_hosts: [{name: all, domains: ["*"],
				routes: [{match: {prefix: /}, route: {timeout: 0s, cluster: ` + cluster + `}}]}]},
				http_filters: [{name: router, typed_config: {` + extensions + `filters.http.router.v3.Router}}], ` +
				reports("Http", `additional_request_headers_to_log: [":method"],`, port)
		}
		filters := `filters: [{name: chancery.tcp.close, config_discovery: {config_source: ` + agent + `,
			type_urls: [type.googleapis.com/envoy.extensions.filters.network.wasm.v3.Wasm]}},
			{name: proxy, typed_config: {` + extensions + proxy + `, stat_prefix: in}}]`
		listeners = append(listeners, fmt.Sprintf(`{address: {socket_address: {address: 0.0.0.0, port_value: %d}},
			listener_filters: [{name: tls, typed_config: {%[2]sfilters.listener.tls_inspector.v3.TlsInspector}}],
			filter_chains: [{%[3]s}, {%[3]s, filter_chain_match: {transport_protocol: tls},
			transport_socket_connect_timeout: 10s, transport_socket: {name: tls, typed_config: {
			%[2]stransport_sockets.tls.v3.DownstreamTlsContext, common_tls_context: {
			tls_certificate_sds_secret_configs: [{name: default, sds_config: %[4]s}],
			validation_context_sds_secret_config: {name: ROOTCA, sds_config: %[4]s}}}}}]}`,
			listen, extensions, filters, agent))
		clusters = append(clusters, fmt.Sprintf(`{name: %s, load_assignment: {cluster_name: %[1]s, endpoints: [
			{lb_endpoints: [{endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: %d}}}}]}]}}`,
			cluster, port))
	}
	clusters = append(clusters, `{name: chancery_agent, typed_extension_protocol_options: {
		envoy.extensions.upstreams.http.v3.HttpProtocolOptions: {`+extensions+`upstreams.http.v3.HttpProtocolOptions,
		explicit_http_config: {http2_protocol_options: {}}}}, load_assignment: {cluster_name: chancery_agent,
		endpoints: [{lb_endpoints: [{endpoint: {address: {pipe: {path: `+p.socket()+`}}}}]}]}}`)
	bootstrap := fmt.Sprintf(`{node: {id: own, cluster: own}, static_resources: {clusters: [%s], listeners: [%s]},
		admin: {address: {socket_address: {address: 127.0.0.1, port_value: %d}}}}`,
		strings.Join(clusters, ", "), strings.Join(listeners, ", "), ads.AdminPort)
	file := filepath.Join(p.dir, "envoy.yaml")
	must(p.t, os.WriteFile(file, []byte(strings.Join(strings.Fields(bootstrap), " ")), 0o644))
	p.runEnvoy(file)
	p.expect("readiness", "LIVE\n", func() string { return p.admin("/ready") })
}

func (p *pod) admin(path string) string {
	return p.get(uncaptured, fmt.Sprint("http://127.0.0.1:", ads.AdminPort, path))
}

func (p *pod) startGenerated() {
	proxy := ads.Proxy{NoAccessLog: true}
	for _, in := range []string{
		fmt.Sprint(proxiedHTTP, "=", streamPort, "/http"), fmt.Sprint(proxiedTCP, "=", greeterPort, "/tcp"),
		fmt.Sprint(proxiedDownload, "=", downloadPort, "/tcp"),
	} {
		proxy.Inbound = append(proxy.Inbound, pkitest.Must(ads.ParseInbound(in)))
	}
	p.startEnvoy(proxy)
	p.awaitReady()
}

// eachConfiguration runs a test with the agent's configuration, and with the documented one on each Envoy.
func eachConfiguration(t *testing.T, test func(t *testing.T, w *podPair, own bool)) {
	t.Parallel()
	run := func(t *testing.T, version string, own bool) {
		withPodPair(t, func(t *testing.T, w *podPair) {
			setPassthrough(w.table, false)
			w.serveStreams()
			w.web.tool = version
			if own {
				w.web.startOwn()
			} else {
				w.web.startGenerated()
			}
			test(t, w, own)
		})
	}
	t.Run("generated", func(t *testing.T) { run(t, "envoy", false) })
	t.Run("own", func(t *testing.T) {
		t.Parallel()
		process.EachEnvoy(t, func(t *testing.T, version string) { run(t, version, true) })
	})
}

// upgrade opens a WebSocket with a request that Go's client would not send. It returns nil if that is refused.
func upgrade(conn net.Conn, path, header string) *echo {
	conn.SetDeadline(time.Now().Add(ioTimeout))
	fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: web\r\nConnection: upgrade\r\nUpgrade: websocket\r\n%s\r\n\r\n", path, header)
	if r, err := http.ReadResponse(bufio.NewReader(conn), nil); err != nil || r.StatusCode != http.StatusSwitchingProtocols {
		return nil
	}
	conn.SetDeadline(time.Time{})
	return newEcho(conn, conn)
}

// openAwkward opens connections whose reports are not valid protobuf, or are larger than any other request to the agent.
func (w *podPair) openAwkward(as *trust.Identity) map[string]*echo {
	t := w.web.t
	long := strings.Repeat("a", 900<<10)
	if !process.Full() { // frequent reports of that size would be a backlog on a busy machine, which closes them
		long = long[:200<<10]
	}
	path := long[:100<<10]
	if as == nil { // Envoy's HTTP inspector may drop a plaintext connection whose first line fills its buffer of 64 KiB
		path = long[:60<<10]
	}
	open := map[string]*echo{}
	for name, request := range map[string][2]string{
		"ordinary": {"/", "A: b"}, "invalid request ID": {"/", "X-Request-Id: \xff"},
		"invalid headers": {"/", "User-Agent: \xff\r\nReferer: \xc0\r\nX-Forwarded-For: \xfe"},
		"long user agent": {"/", "User-Agent: " + long}, "long path": {"/" + path, "A: b"},
	} {
		if open[name] = upgrade(w.connect(as, proxiedHTTP), request[0], request[1]); open[name] == nil {
			t.Fatalf("%s: refused", name)
		}
	}
	conn := w.connect(as, proxiedTCP)
	if as != nil {
		conn = tls.Client(w.connect(nil, proxiedTCP), &tls.Config{
			InsecureSkipVerify: true, ServerName: "\xff\xfe", NextProtos: []string{"istio"},
			Certificates: []tls.Certificate{{Certificate: [][]byte{as.Chain[0].Raw}, PrivateKey: as.Key}},
		})
	}
	open["tcp"] = greeted(t, conn)
	return open
}

func greeted(t *testing.T, conn net.Conn) *echo {
	t.Helper()
	fmt.Fprintln(conn, "first")
	e := newEcho(conn, conn)
	if got := e.next() + e.next(); got != "hellofirst" {
		t.Fatalf("greeting: %s", got)
	}
	return e
}

func expectClosed(t *testing.T, why string, open map[string]*echo) {
	t.Helper()
	start := time.Now()
	for name, e := range open {
		if got := e.next(); got != "closed" || time.Since(start) > 30*time.Second {
			t.Fatalf("%s, %s: %s after %v", why, name, got, time.Since(start))
		}
	}
}

func expectOpen(t *testing.T, open map[string]*echo) {
	t.Helper()
	for name, e := range open {
		if fmt.Fprintln(e, "ping"); e.next() != "ping" {
			t.Errorf("%s is allowed, and was closed", name)
		}
	}
}

func TestNoRequestKeepsAConnectionOpen(t *testing.T) {
	eachConfiguration(t, func(t *testing.T, w *podPair, own bool) {
		revoked := w.openAwkward(issue(w.ca, "alice"))
		denied := w.openAwkward(issue(w.ca, "bob"))
		plain := w.openAwkward(nil)
		allowed := w.openAwkward(issue(w.ca, "carol"))
		if own {
			anonymous := func(port int) net.Conn {
				return tls.Client(w.connect(nil, port), &tls.Config{InsecureSkipVerify: true})
			}
			plain["TLS without a certificate"] = greeted(t, anonymous(proxiedTCP))
			plain["HTTPS without a certificate"] = upgrade(anonymous(proxiedHTTP), "/", "A: b")
		}
		policies := []func(*policy.Set){
			authorize("chancery:revoked-identities", policy.Deny, fromAccount("alice")),
			authorize("no-bob", policy.Deny, fromAccount("bob")),
		}
		w.web.enforce(policy.PeerModes{Mode: policy.Permissive}, policies...)
		expectClosed(t, "revoked", revoked)
		expectClosed(t, "denied", denied)
		expectOpen(t, plain)
		w.web.enforce(policy.PeerModes{Mode: policy.Strict}, policies...)
		expectClosed(t, "STRICT", plain)
		expectOpen(t, allowed)

		w.web.enforce(policy.PeerModes{Mode: policy.Strict}, authorize("no-admin", policy.Deny, toPath("/admin")))
		expectClosed(t, "undecidable", map[string]*echo{"long path": allowed["long path"]})
		delete(allowed, "long path")
		expectOpen(t, allowed)
	})
}

// An allowed client's reports are more than Envoy passes on at once, and others' are due in the middle of them.
func TestAFloodOfReportsHidesNoConnection(t *testing.T) {
	if !process.Full() {
		t.Skip("set CHANCERY_FULL=1")
	}
	eachConfiguration(t, func(t *testing.T, w *podPair, _ bool) {
		const streams = 60
		bob := issue(w.ca, "bob")
		long := strings.Repeat("a", 900<<10)
		conn := struct{ net.Conn }{w.connect(bob, proxiedHTTP)}
		transport := &http.Transport{
			Protocols: new(http.Protocols), MaxConnsPerHost: 1,
			DialContext: func(context.Context, string, string) (net.Conn, error) { return conn, nil },
		}
		transport.Protocols.SetUnencryptedHTTP2(true)
		var flood sync.WaitGroup
		for range streams {
			body, send := io.Pipe()
			t.Cleanup(func() { send.Close() })
			request := pkitest.Must(http.NewRequestWithContext(t.Context(), "POST", "http://web/", body))
			request.Header.Set("X-Request-Id", long)
			flood.Go(func() { transport.RoundTrip(request) }) // it may be closed for its size at any time
		}
		alice := issue(w.ca, "alice")
		denied := map[string]*echo{}
		for i := range streams {
			denied[fmt.Sprint(i)] = upgrade(w.connect(alice, proxiedHTTP), "/", "X-Request-Id: "+long[:i%2*len(long)])
		}
		allowed := map[string]*echo{"ordinary": upgrade(w.connect(bob, proxiedHTTP), "/", "A: b")}
		flood.Wait()
		w.web.enforce(policy.PeerModes{Mode: policy.Permissive}, authorize("no-alice", policy.Deny, fromAccount("alice")))
		expectClosed(t, "denied", denied)
		expectOpen(t, allowed)
		if got := w.web.admin("/stats?filter=logs_dropped"); !strings.HasSuffix(got, ": 0\n") {
			t.Error(got)
		}
	})
}

// Envoy closes a connection only once its buffer is empty. This client reads no faster than its server writes, so Envoy
// must add nothing to the buffer after the order.
func TestASlowReaderLosesItsDownload(t *testing.T) {
	eachConfiguration(t, func(t *testing.T, w *podPair, _ bool) {
		for p, limit := range map[*pod]string{w.web: "tcp_wmem", w.client: "tcp_rmem"} {
			must(t, p.inside(func() error { // or the kernel takes Envoy's whole buffer at once
				return os.WriteFile("/proc/sys/net/ipv4/"+limit, []byte("4096 16384 65536"), 0)
			}))
		}
		// The lead is more than the kernel buffers, and less than the amount at which Envoy stops reading.
		const lead, piece = 176 << 10, 16 << 10
		l := w.web.listen(downloadPort)
		conn := w.connect(issue(w.ca, "alice"), proxiedDownload)
		fmt.Fprintln(conn, "start")
		app := pkitest.Must(l.Accept())
		defer app.Close()
		pkitest.Must(app.Write(make([]byte, lead)))
		w.web.enforce(policy.PeerModes{Mode: policy.Permissive}, authorize("no-alice", policy.Deny, fromAccount("alice")))
		conn.SetDeadline(time.Now().Add(30 * time.Second))
		var err error
		for ; err == nil; time.Sleep(10 * time.Millisecond) {
			app.Write(make([]byte, piece)) // it fails once the proxy has closed both connections
			_, err = io.CopyN(io.Discard, conn, piece)
		}
		if os.IsTimeout(err) {
			t.Error("the download continues")
		}
	})
}

// A connection keeps the CRLs and filters that it was accepted with, so a client must not save one for later.
func TestHandshakesCannotBePutOff(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		setPassthrough(w.table, false)
		w.web.enforce(policy.PeerModes{Mode: policy.Strict})
		w.web.startGenerated()
		late := w.connect(issue(w.ca, "alice"), proxiedTCP)
		saved := w.connect(nil, proxiedTCP)
		time.Sleep(2 * time.Second) // past the detection of protocols, and at the short interval past several reports
		open := map[string]*echo{"late handshake": greeted(t, late)}
		w.web.enforce(policy.PeerModes{Mode: policy.Strict}, authorize("no-alice", policy.Deny, fromAccount("alice")))
		if process.Full() {
			open["no handshake"] = newEcho(saved, saved)
		}
		expectClosed(t, "denied", open)
	})
}
