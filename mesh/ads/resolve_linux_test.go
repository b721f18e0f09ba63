package ads_test

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	rdsv3 "github.com/envoyproxy/go-control-plane/envoy/service/route/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// Further addresses of the pod web, which stands for the outside. podIP is in the cluster's network.
const secondIP, thirdIP, podIP, linkIP = "192.0.2.3", "192.0.2.4", "10.1.0.8", "169.254.7.7"

func setEgress(table *mesh.Table, passthrough bool) {
	table.Apply(map[string]*mesh.Resource{
		mesh.SettingsKey: {Settings: &mesh.Settings{
			Passthrough: passthrough, Egress: true, Networks: []netip.Prefix{netip.MustParsePrefix("10.1.0.0/16")},
		}},
		mesh.PodAddress{IP: netip.MustParseAddr(podIP)}.Key(): {Reserved: true},
	}, nil)
}

// startEgress starts only the client's proxy, with a DNS server and without passthrough.
func (w *podPair) startEgress(ips ...string) *process.Nameserver {
	for _, ip := range []string{secondIP, thirdIP, podIP, linkIP, publicIP} {
		w.web.ip("addr add " + ip + "/32 dev eth0")
	}
	w.serveStreams()
	dns := &process.Nameserver{TTL: 1}
	c := w.client
	must(c.t, w.web.inside(func() error {
		conn, err := net.ListenPacket("udp", webIP+":53")
		if err == nil {
			c.t.Cleanup(func() { conn.Close() })
			go dns.Serve(conn)
		}
		return err
	}))
	c.resolver = filepath.Join(c.dir, "resolv.conf")
	must(c.t, os.WriteFile(c.resolver, []byte(process.ResolvConf(webIP)), 0o644))
	setEgress(w.table, false)
	must(c.t, c.inside(func() error {
		return capture.Apply([]netip.Addr{netip.MustParseAddr("192.0.2.99")}, capture.Exclusions{})
	}))
	var proxy ads.Proxy
	for _, ip := range ips {
		proxy.IPs = append(proxy.IPs, netip.MustParseAddr(ip))
	}
	c.startEnvoy(proxy)
	c.awaitReady()
	return dns
}

// opened returns what an entry opens for a host, a wildcard or a subnet. With the protocol Unknown, clients send no name.
func opened(host string, number uint16, protocol mesh.Protocol) *mesh.Destination {
	o := &mesh.Outside{Name: host, AsDialed: true}
	switch {
	case host[0] == '*':
		o.Kind = mesh.ByWildcard
	case strings.Contains(host, "/"):
		o = &mesh.Outside{Kind: mesh.BySubnet, Subnet: netip.MustParsePrefix(host), AsDialed: true}
	case protocol == mesh.Unknown:
		o.Kind = mesh.ByResolvedAddress
	default:
		o.Kind = mesh.ByHost
	}
	p := port(number, cmp.Or(protocol, mesh.TCP), mesh.Endpoint{Address: host, Port: number})
	p.TLS.Mode = mesh.Disable
	return &mesh.Destination{Name: fmt.Sprint("istio.entry/", host, "/", number), Outside: o, Ports: []mesh.Port{p}}
}

// originating makes the proxy start TLS to the TLS port.
func originating(d *mesh.Destination, settings mesh.TLS) *mesh.Destination {
	d.Outside.AsDialed = false
	d.Ports[0].TLS = settings
	d.Ports[0].Endpoints[0].Port = tlsPort
	return d
}

// getAt requests a URL from an address, as if its host had resolved to that.
func (p *pod) getAt(ip, url string) string {
	transport := p.transport(captured)
	defer transport.CloseIdleConnections()
	transport.DialContext = func(_ context.Context, _, address string) (net.Conn, error) {
		_, port, _ := net.SplitHostPort(address)
		return p.dial(captured, net.JoinHostPort(ip, port))
	}
	return fetch(transport, url)
}

func (p *pod) writePEM(name, kind string, der []byte) string {
	file := filepath.Join(p.dir, name)
	must(p.t, os.WriteFile(file+".new", pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o644))
	must(p.t, os.Rename(file+".new", file))
	return file
}

func TestHostsResolveOnDemand(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		c := w.client
		verified := mesh.TLS{Mode: mesh.Simple, CAFile: c.writePEM("ca.pem", "CERTIFICATE", w.ca.Cert.Raw)}
		put(w.table, opened("api.test", httpPort, mesh.HTTP), opened("api.test", tlsPort, mesh.TCP),
			opened("*.cloud.test", httpPort, mesh.HTTP), opened("*.cloud.test", tlsPort, mesh.TCP),
			originating(opened("*.example", 80, mesh.HTTP), verified),
			originating(opened("own.example", 81, mesh.HTTP), verified),
			originating(opened("other.example", 81, mesh.HTTP), verified))
		c.serve("127.0.0.1:8080", nil, func(http.ResponseWriter, *http.Request) { t.Error("a wildcard has opened loopback") })
		dns := w.startEgress(clientIP)
		if n := dns.Queries.Load(); n > 0 {
			t.Errorf("an idle proxy has sent %d queries", n)
		}
		for _, host := range strings.Fields("api.test a.b.cloud.test cloud.test evilcloud.test own.example other.example") {
			dns.Set(host, webIP)
		}
		dns.Set("pod.cloud.test", podIP)
		dns.Set("link.cloud.test", linkIP)
		dns.Set("local.cloud.test", "127.0.0.1")
		dns.Set("zero.cloud.test", "0.0.0.0")
		for _, x := range [][2]string{
			{"https://api.test:8443", `tls "api.test" 0`}, {"http://API.test.:8080", "plain"}, {"http://api.test:8081", "closed"},
			{"http://own.example:81", `tls "own.example" 0`}, {"http://other.example:81", "503"},
			{"http://a.b.cloud.test:8080", "plain"},
			{"https://a.b.cloud.test:8443", `tls "a.b.cloud.test" 0`},
			{"http://own.example", `tls "own.example" 0`}, {"http://other.example", "503"},
			{"http://cloud.test:8080", "503"}, {"https://evilcloud.test:8443", "closed"},
			{"http://pod.cloud.test:8080", "503"}, {"https://pod.cloud.test:8443", "closed"},
			{"http://link.cloud.test:8080", "503"}, {"https://link.cloud.test:8443", "closed"},
			{"http://local.cloud.test:8080", "503"}, {"http://zero.cloud.test:8080", "503"},
		} {
			for _, ip := range []string{"192.0.2.77", publicIP} { // the very first call must work
				if got := c.getAt(ip, x[0]); got != x[1] {
					t.Errorf("%s at %s: got %q, want %q", x[0], ip, got, x[1])
				}
			}
		}
		for host, want := range map[string]string{
			"api.test": "plain", "api.test:8081": "plain", "a.b.cloud.test:8081": "plain",
			"api.test:x":                     "503",
			"evilcloud.test:8080.cloud.test": "503", webIP + ":1.cloud.test": "503",
		} {
			if got := c.exchange(captured, webIP+":8080", request("/", host)); got != want && got != "400" {
				t.Errorf("Host %s: got %q, want %q", host, got, want)
			}
		}
		for _, name := range []string{"evilcloud.test:8443.cloud.test", webIP + ":8443.cloud.test"} {
			if tls.Client(c.openAt(webIP+":8443"), &tls.Config{ServerName: name, InsecureSkipVerify: true}).Handshake() == nil {
				t.Errorf("the server name %s is open", name)
			}
		}
		if got := c.Complaints(); len(got) > 0 {
			t.Errorf("the agent reports %s", got)
		}
	})
}

func TestHostsUseThePodsAddressFamily(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		put(w.table, opened("api.test", 9000, mesh.HTTP), opened("db.test", greeterPort, mesh.Unknown))
		w.web.serve(":9000", nil, func(out http.ResponseWriter, r *http.Request) {
			fmt.Fprint(out, r.Context().Value(http.LocalAddrContextKey))
		})
		dns := w.startEgress("fd00::1")
		dns.Set("api.test", webIP, "fd00::2")
		dns.Set("db.test", webIP, "fd00::2")
		if got := w.client.getAt("fd00::2", "http://api.test:9000"); got != "[fd00::2]:9000" {
			t.Errorf("the proxy has reached %s", got)
		}
		w.client.expectGreeting(captured, "[fd00::2]:3306", "hello")
	})
}

func externalHost(host string, number uint16, protocol mesh.Protocol, account string) *mesh.Destination {
	return &mesh.Destination{
		Name: "kuma.host/" + host, Hosts: []string{host}, Ports: []mesh.Port{port(number, protocol)},
		External: &mesh.External{ByAddress: true, Backends: []mesh.Backend{{
			Name: host, Address: host, Port: number, TLS: mesh.TLS{Mode: mesh.Disable},
			Access: []mesh.AccessRule{{Clients: []mesh.Selector{{ServiceAccount: account}}}},
		}}},
	}
}

func TestTCPNamesAndSubnetsOpenOnlyTheirAddresses(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		c := w.client
		put(w.table, opened("db.test", greeterPort, mesh.Unknown), opened("cache.test", greeterPort, mesh.Unknown),
			opened("gone.test", greeterPort, mesh.Unknown),
			opened("0.0.0.0/0", otherHTTPPort, mesh.TCP), opened("192.0.0.0/20", httpPort, mesh.HTTP),
			originating(opened("own.example", httpPort, mesh.HTTP), mesh.TLS{Mode: mesh.Simple, SkipVerify: true}),
			originating(opened("db.test", 6379, mesh.Unknown), mesh.TLS{Mode: mesh.Simple, SkipVerify: true}),
			externalHost("db.test", streamPort, mesh.TCP, "client"), externalHost("cache.test", streamPort, mesh.TCP, "other"))
		dns := w.startEgress(clientIP)
		if n := dns.Queries.Load(); n > 0 {
			t.Errorf("an idle proxy has sent %d queries", n)
		}
		dns.Set("db.test", webIP, secondIP)
		dns.Set("cache.test", publicIP)
		dns.Set("own.example", webIP)
		for ip, want := range map[string]string{webIP: "hello", secondIP: "hello", publicIP: "hello", thirdIP: "closed"} {
			if got := c.greeting(captured, ip+":3306"); got != want {
				t.Errorf("%s: got %q, want %q", ip, got, want)
			}
		}
		for _, x := range [][3]string{
			{thirdIP, "a:8081", "plain"}, {publicIP, "a:8081", "plain"}, {podIP, "a:8081", "closed"}, {linkIP, "a:8081", "closed"},
			{thirdIP, "a:8080", "plain"}, {publicIP, "a:8080", "503"}, {thirdIP, "own.example:8080", `tls "own.example" 0`},
			{secondIP, "a:6379", `tls "db.test" 0`}, {thirdIP, "a:6379", "closed"},
		} {
			if got := c.getAt(x[0], "http://"+x[1]); got != x[2] {
				t.Errorf("%s at %s: got %q, want %q", x[1], x[0], got, x[2])
			}
		}
		for ip, want := range map[string]string{secondIP: "400", publicIP: "closed", thirdIP: "closed"} {
			if got := c.exchange(captured, ip+":8090", "AMQP\x00-is-not-a-request\r\n\r\n"); got != want { // the server answers 400
				t.Errorf("Kuma's service at %s: got %q, want %q", ip, got, want)
			}
		}
		dns.Set("db.test", thirdIP)
		c.expectGreeting(captured, thirdIP+":3306", "hello")
		c.expectGreeting(captured, secondIP+":3306", "closed")
	})
}

func (p *pod) openAt(address string) net.Conn {
	conn := pkitest.Must(p.dial(captured, address))
	p.t.Cleanup(func() { conn.Close() })
	return conn
}

// webSocket upgrades a connection with a Host.
func webSocket(t *testing.T, conn net.Conn, host string) *echo {
	t.Helper()
	io.WriteString(conn, request("/", host, "Connection: upgrade", "Upgrade: websocket"))
	if r, err := http.ReadResponse(bufio.NewReader(conn), nil); err != nil || r.StatusCode != http.StatusSwitchingProtocols {
		t.Fatalf("%s: %v, %v", host, r, err)
	}
	return newEcho(conn, conn)
}

func TestARemovalClosesOnlyItsConnections(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		c := w.client
		address := opened("address.test", greeterPort, mesh.TCP)
		address.Outside = new(mesh.Outside)
		address.Addresses = map[string][]netip.Addr{"": {netip.MustParseAddr(thirdIP)}}
		address.Ports[0].Endpoints[0].Address = thirdIP
		virtual := func(account string) *mesh.Destination {
			d := externalHost(webIP, greeterPort, mesh.TCP, account)
			d.Addresses = map[string][]netip.Addr{"": {netip.MustParseAddr("240.1.2.3")}}
			return d
		}
		entries := []*mesh.Destination{
			opened("api.test", streamPort, mesh.HTTP), opened("api.test", tlsPort, mesh.TCP),
			opened("db.test", greeterPort, mesh.Unknown), opened(publicIP+"/20", greeterPort, mesh.TCP), address,
		}
		put(w.table, entries...)
		put(w.table, opened("kept.test", streamPort, mesh.HTTP), opened("kept.test", greeterPort, mesh.Unknown),
			externalHost("kuma.test", streamPort, mesh.HTTP, "client"), virtual("client"))
		dns := w.startEgress(clientIP)
		for _, host := range []string{"api.test", "kuma.test", "db.test"} {
			dns.Set(host, webIP)
		}
		dns.Set("kept.test", secondIP)
		streams := fmt.Sprint(publicIP, ":", streamPort)
		kept := map[string]*echo{
			"host": webSocket(t, c.openAt(streams), "kept.test"), "TCP name": greeted(t, c.openAt(secondIP+":3306")),
		}
		byEntry := map[string]*echo{
			"host": webSocket(t, c.openAt(streams), "api.test"), "TCP name": greeted(t, c.openAt(webIP+":3306")),
		}
		nameless := map[string]*echo{
			"subnet": greeted(t, c.openAt(publicIP+":3306")), "address": greeted(t, c.openAt(thirdIP+":3306")),
		}
		byPermission := map[string]*echo{
			"host": webSocket(t, c.openAt(streams), "kuma.test"), "service": greeted(t, c.openAt("240.1.2.3:3306")),
		}
		secure := tls.Client(c.openAt(webIP+":8443"), &tls.Config{ServerName: "api.test", InsecureSkipVerify: true})
		must(t, secure.Handshake())

		put(w.table, externalHost("kuma.test", streamPort, mesh.HTTP, "other"), virtual("other"))
		expectClosed(t, "without a permission", byPermission)
		expectOpen(t, byEntry)
		byEntry["TLS"] = newEcho(secure, secure)
		for _, d := range entries {
			w.table.Apply(nil, []string{d.Name})
		}
		expectClosed(t, "without an entry", byEntry)
		expectOpen(t, kept)
		expectOpen(t, nameless) // kept.test may resolve to their addresses
		w.table.Apply(nil, []string{opened("kept.test", greeterPort, mesh.Unknown).Name})
		expectClosed(t, "without any entry for the port", nameless)
	})
}

func TestAnEntryChangesNothingForOtherHosts(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		c := w.client
		entry := func(host string) *mesh.Destination {
			return originating(opened(host, barePort, mesh.HTTP), mesh.TLS{Mode: mesh.Simple, SkipVerify: true})
		}
		put(w.table, entry("a.test"), opened("a.test", greeterPort, mesh.HTTP), opened("db.test", greeterPort, mesh.Unknown))
		dns := w.startEgress(clientIP)
		dns.Set("a.test", webIP)
		dns.Set("b.test", webIP)
		setEgress(w.table, true)
		await := func(host, want string) {
			t.Helper()
			c.expect(host, want, func() string { return c.getAt(publicIP, "http://"+host+":9080") })
		}
		await("other.test", "plain")
		c.expectGreeting(captured, publicIP+":3306", "hello")
		pooled := c.openAt(publicIP + ":9080")
		other := c.openAt(publicIP + ":9080")
		if got := exchange(pooled, pastDetection, "", request("/", "a.test", "Connection: close")); !strings.Contains(got, `tls "a.test"`) {
			t.Errorf("after a silence, got %q", got)
		}
		stays := func(when string) {
			if r := getOn(t, other, "/"); r.StatusCode != http.StatusOK || r.Close {
				t.Errorf("%s, another host's connection gets %s, and drains: %t", when, r.Status, r.Close)
			} else {
				io.Copy(io.Discard, r.Body)
			}
		}
		stays("after a silence")
		put(w.table, entry("b.test"))
		await("b.test", `tls "b.test" 0`)
		stays("after a new entry")
		w.table.Apply(nil, []string{entry("a.test").Name, entry("b.test").Name})
		await("b.test", "plain")
		stays("after the last entry")

		put(w.table, &mesh.Destination{Name: "shop/sidecar", Outside: &mesh.Outside{Namespace: "shop", Kind: mesh.RegistryOnly}})
		await("other.test", "closed")
		put(w.table, &mesh.Destination{Name: "sidecar", Outside: &mesh.Outside{Kind: mesh.RegistryOnly}})
		put(w.table, &mesh.Destination{Name: "shop/allow-any", Outside: &mesh.Outside{Namespace: "shop", Kind: mesh.AllowAny}})
		w.table.Apply(nil, []string{"shop/sidecar"})
		await("other.test", "plain")
	})
}

func TestClientCertificatesReload(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		c := w.client
		settings := mesh.TLS{Mode: mesh.Mutual, SANs: []string{"own.example"}, CAFile: c.writePEM("ca.crt", "CERTIFICATE", w.ca.Cert.Raw)}
		renew := func(account string) {
			x := issue(w.ca, account)
			settings.KeyFile = c.writePEM("tls.key", "PRIVATE KEY", pkitest.Must(x509.MarshalPKCS8PrivateKey(x.Key)))
			settings.CertFile = c.writePEM("tls.crt", "CERTIFICATE", x.Chain[0].Raw)
		}
		renew("first")
		w.web.serve(":9000", presenting(issue(w.ca, "own"), w.ca), func(out http.ResponseWriter, r *http.Request) {
			out.Header().Set("Connection", "close")
			fmt.Fprint(out, r.TLS.PeerCertificates[0].DNSNames[0])
		})
		entry := opened("own.example", 9000, mesh.HTTP)
		missing := opened("missing.test", 9000, mesh.HTTP)
		entry.Ports[0].TLS = settings
		missing.Ports[0].TLS = mesh.TLS{Mode: mesh.Mutual, CAFile: "/none/ca.crt", CertFile: "/none/tls.crt", KeyFile: "/none/tls.key"}
		external := externalHost("kuma.test", 9000, mesh.HTTP, "client")
		external.External.Backends[0].TLS = settings
		put(w.table, entry, missing, external)
		dns := w.startEgress(clientIP) // a missing Secret does not keep it from starting
		await := func(host, want string) {
			t.Helper()
			dns.Set(host, webIP)
			c.expect(host, want, func() string { return c.getAt(webIP, "http://"+host+":9000") })
		}
		for _, account := range []string{"first", "second"} {
			renew(account)
			await("own.example", account+".example")
			await("kuma.test", account+".example")
		}
		await("missing.test", "503")
		c.writePEM("ca.crt", "CERTIFICATE", pkitest.New(t, "other", nil).Cert.Raw)
		await("own.example", "503")
	})
}

func TestRoutesEndWithTheADSStream(t *testing.T) {
	t.Parallel()
	w := newPodPair(t)
	put(w.table, opened("api.test", 80, mesh.HTTP))
	setEgress(w.table, false)
	conn := pkitest.Must(grpc.NewClient("unix://"+w.client.socket(), grpc.WithTransportCredentials(insecure.NewCredentials())))
	defer conn.Close()
	ctx, cancel := context.WithTimeout(t.Context(), ioTimeout)
	defer cancel()
	node := pkitest.Must(new(ads.Proxy).Node())
	main := pkitest.Must(discoveryv3.NewAggregatedDiscoveryServiceClient(conn).DeltaAggregatedResources(ctx))
	must(t, main.Send(&discoveryv3.DeltaDiscoveryRequest{Node: node, TypeUrl: ads.ClusterType}))
	routes := pkitest.Must(rdsv3.NewRouteDiscoveryServiceClient(conn).StreamRoutes(ctx))
	must(t, routes.Send(&discoveryv3.DiscoveryRequest{Node: node, ResourceNames: []string{"80"}}))
	if r, err := routes.Recv(); !strings.Contains(r.String(), "api.test") {
		t.Fatalf("got %v, %v", r, err)
	}
	must(t, main.CloseSend())
	if _, err := routes.Recv(); status.Code(err) != codes.Unavailable {
		t.Errorf("after the ADS stream, got %v", err)
	}
}

func TestBlockedCallsExplainThemselves(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		c := w.client
		expectReason := func(address, host, want string) {
			conn := c.openAt(address)
			io.WriteString(conn, request("/", host))
			r := pkitest.Must(http.ReadResponse(bufio.NewReader(conn), nil))
			body := string(pkitest.Must(io.ReadAll(r.Body)))
			if r.StatusCode != http.StatusServiceUnavailable || !strings.Contains(body, want) {
				t.Errorf("%s at %s: %s %q", host, address, r.Status, body)
			}
		}
		put(w.table, opened("*.cloud.test", 81, mesh.HTTP))
		dns := w.startEgress(clientIP)
		dns.Set("pod.cloud.test", podIP)
		expectReason(thirdIP+":81", "pod.cloud.test", "see mesh.clusterNetworks")
		for i, ip := range []string{thirdIP, publicIP, thirdIP, publicIP} {
			if i == 2 {
				put(w.table, opened("api.test", 80, mesh.HTTP), opened("192.0.2.0/31", 443, mesh.TCP))
			}
			host := fmt.Sprint("closed", i, ".test")
			expectReason(ip+":80", host, "no open destination for "+host)
			if got := c.getAt(ip, "https://tls."+host); got != "closed" {
				t.Errorf("tls.%s at %s: %q", host, ip, got)
			}
			c.expectLine("host", host, "destination", "blocked", "status", "503")
			c.expectLine("host", "tls."+host, "destination", "blocked")
		}
	})
}

func TestAHostThatTakesItsPortGetsTheRefusedConnections(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		c := w.client
		taker := func(port uint16) *mesh.Destination {
			d := opened("pool.test", port, mesh.Unknown)
			d.Outside.TakesPort = true
			return d
		}
		put(w.table, taker(9000), taker(9001), opened("db.test", 9001, mesh.Unknown))
		for _, address := range []string{":9000", ":9001"} {
			w.web.serve(address, nil, func(out http.ResponseWriter, r *http.Request) {
				fmt.Fprint(out, r.Context().Value(http.LocalAddrContextKey))
			})
		}
		dns := w.startEgress(clientIP)
		dns.Set("pool.test", webIP)
		dns.Set("db.test", secondIP)
		for _, x := range [][3]string{
			{webIP, "9000", webIP + ":9000"}, {thirdIP, "9000", webIP + ":9000"}, {publicIP, "9000", webIP + ":9000"},
			{podIP, "9000", "closed"}, {linkIP, "9000", "closed"},
			{secondIP, "9001", secondIP + ":9001"}, {thirdIP, "9001", webIP + ":9001"},
		} {
			if got := c.getAt(x[0], "http://a:"+x[1]); got != x[2] {
				t.Errorf("port %s at %s: got %q, want %q", x[1], x[0], got, x[2])
			}
		}
	})
}
