package ads_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// securePort is streamPort behind TLS, and egressPort that of Kuma's egress.
const securePort, egressPort = 8091, 10002

type connections = map[string]*echo

func at(ip string, port int) string { return net.JoinHostPort(ip, fmt.Sprint(port)) }

func (w *podPair) serverTLS() *tls.Config {
	config := presenting(issue(w.ca, "own"), w.ca)
	config.ClientAuth = tls.NoClientCert
	return config
}

func (w *podPair) serveSecureStreams() {
	w.web.serve(at("", securePort), w.serverTLS(), func(out http.ResponseWriter, _ *http.Request) {
		conn, _, _ := http.NewResponseController(out).Hijack()
		defer conn.Close()
		fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n")
		io.Copy(conn, conn)
	})
}

func (p *pod) holdTLS(ip, name string) *echo {
	p.t.Helper()
	conn := tls.Client(p.openAt(at(ip, securePort)), &tls.Config{ServerName: name, InsecureSkipVerify: true})
	return webSocket(p.t, conn, "tls."+name)
}

func (p *pod) holdHTTP(ip, host string) *echo {
	p.t.Helper()
	return webSocket(p.t, p.openAt(at(ip, streamPort)), host)
}

func (p *pod) holdTCP(ip string) *echo {
	p.t.Helper()
	return greeted(p.t, p.openAt(at(ip, greeterPort)))
}

func leading(d *mesh.Destination, address string, port uint16) *mesh.Destination {
	d.Outside.AsDialed = false
	d.Ports[0].Endpoints = []mesh.Endpoint{{Address: address, Port: port}}
	return d
}

func openedAddress(ip string, number uint16, protocol mesh.Protocol) *mesh.Destination {
	d := opened(ip, number, protocol)
	if d.Outside.Kind == mesh.ByHost {
		d.Outside = &mesh.Outside{Kind: mesh.ByAddress, AsDialed: true}
	}
	d.Addresses = map[string][]netip.Addr{"": {netip.MustParseAddr(ip)}}
	return d
}

// externalService is Kuma's service on port 80 of a virtual address.
func externalService(ip string, number uint16, protocol mesh.Protocol) *mesh.Destination {
	d := externalHost(webIP, number, protocol, "client")
	d.Name = "kuma.service/" + ip
	d.Addresses = map[string][]netip.Addr{"": {netip.MustParseAddr(ip)}}
	d.Ports = []mesh.Port{{Number: 80, Protocol: protocol, RewriteHost: true}}
	d.External.ByAddress = false
	d.External.Backends[0].Name = "at-" + ip
	return d
}

func viaEgress(d *mesh.Destination) *mesh.Destination {
	d.Identities = []string{id("web")}
	d.External.Backends[0].Protocol = d.Ports[0].Protocol
	d.External.Backends[0].Access[0].Peers = []string{id("client")}
	d.External.Egress = &mesh.Egress{
		Namespace: "shop", ServiceAccount: "web", Port: egressPort, Endpoints: []mesh.Endpoint{web(egressPort, true)},
	}
	return d
}

// startOutside starts the client's proxy, for which all hosts are at webIP.
func (w *podPair) startOutside(hosts ...string) {
	w.serveSecureStreams()
	dns := w.startEgress(clientIP, "fd00::1")
	for _, host := range hosts {
		dns.Set(host, webIP)
	}
}

// openEveryKind returns connections within the mesh and to the outside, and the destinations that allow the latter.
// The proxy of web has explicit listeners, and is Kuma's egress.
func (w *podPair) openEveryKind() (inside, outside connections, by []*mesh.Destination) {
	c := w.client
	t := c.t
	origin := func(d *mesh.Destination) *mesh.Destination {
		d.Ports[0].TLS = mesh.TLS{Mode: mesh.Simple, SkipVerify: true}
		return leading(d, "api.test", securePort)
	}
	direct := openedAddress(thirdIP, greeterPort, mesh.TCP)
	by = []*mesh.Destination{
		opened("api.test", streamPort, mesh.HTTP), opened("api.test", securePort, mesh.TCP),
		opened("*.cloud.test", streamPort, mesh.HTTP), opened("*.cloud.test", securePort, mesh.TCP),
		leading(opened("*.static.test", streamPort, mesh.HTTP), webIP, streamPort),
		leading(opened("static.test", securePort, mesh.TCP), webIP, securePort),
		leading(opened("alias", streamPort, mesh.HTTP), "api.test", streamPort),
		origin(opened("origin.test", streamPort, mesh.HTTP)), origin(opened("api.test", 6379, mesh.Unknown)),
		opened("api.test", greeterPort, mesh.Unknown), opened("fd00::/64", greeterPort, mesh.TCP),
		opened(publicIP+"/20", greeterPort, mesh.TCP), opened(publicIP+"/20", streamPort, mesh.HTTP),
		opened(publicIP+"/20", securePort, mesh.TCP),
		direct, openedAddress(thirdIP, streamPort, mesh.HTTP), openedAddress(thirdIP, securePort, mesh.TCP),
		externalHost("kuma.test", streamPort, mesh.HTTP, "client"),
		externalHost("tls.kuma.test", securePort, mesh.TCP, "client"),
		externalService("240.0.0.1", greeterPort, mesh.TCP), externalService("240.0.0.2", streamPort, mesh.HTTP),
		viaEgress(externalService("240.0.0.3", greeterPort, mesh.TCP)),
		viaEgress(externalService("240.0.0.4", streamPort, mesh.HTTP)),
	}
	put(w.table, by...)
	put(w.table, service("web", 1, port(streamPort, mesh.HTTP, web(proxiedHTTP, true)),
		port(greeterPort, mesh.TCP, web(proxiedTCP, true)), port(securePort, mesh.Unknown, web(7091, true))))
	w.startOutside("api.test", "a.cloud.test", "kuma.test", "tls.kuma.test")
	proxy := ads.Proxy{Outbound: []ads.Outbound{pkitest.Must(ads.ParseOutbound("7000=" + direct.Name + ":3306"))}}
	for _, in := range []string{"7090=8090/http", "7306=3306/tcp", "7091=8091"} {
		proxy.Inbound = append(proxy.Inbound, pkitest.Must(ads.ParseInbound(in)))
	}
	w.web.startEnvoy(proxy)
	w.web.awaitReady()

	stream := func(ip, host string) *echo { return w.streamOn(c.openAt(at(ip, streamPort)), "http://"+host, false) }
	ownTLS := &tls.Config{InsecureSkipVerify: true, ServerName: "own.example"}
	inside = connections{
		"mesh TCP": c.holdTCP("10.96.0.1"), "mesh WebSocket": c.holdHTTP("10.96.0.1", "web"),
		"mesh HTTP/2": stream("10.96.0.1", "web"), "TLS in mesh mTLS": c.holdTLS("10.96.0.1", "web"),
		"inbound TCP":       greeted(t, w.connect(nil, proxiedTCP)),
		"inbound WebSocket": webSocket(t, w.connect(nil, proxiedHTTP), "web"),
		"inbound HTTP/2":    w.streamOn(w.connect(nil, proxiedHTTP), "http://web", false),
		"inbound TLS":       webSocket(t, tls.Client(w.connect(nil, 7091), ownTLS), "web"),
	}
	application := &podPair{web: c}
	application.serveStreams()
	inside["captured inbound"] = w.web.holdHTTP(clientIP, "client")

	asProxy := presenting(c.identity, w.ca)
	asProxy.InsecureSkipVerify = true
	asProxy.ServerName = "at-240.0.0.3.external.mesh"
	outside = connections{
		"HTTPS": c.holdTLS(webIP, "api.test"), "HTTPS in upper case": c.holdTLS(publicIP, "API.test"),
		"HTTPS to endpoints": c.holdTLS(webIP, "static.test"), "HTTP/2": stream(webIP, "api.test"),
		"WebSocket": c.holdHTTP(webIP, "api.test"), "final dot": c.holdHTTP(webIP, "API.test.:8090"),
		"odd Host": c.holdHTTP(webIP, "a~b.static.test"), "ExternalName": c.holdHTTP(webIP, "alias"),
		"TLS origination": c.holdHTTP(webIP, "origin.test"), "TCP host": c.holdTCP(webIP),
		"TLS origination for TCP": webSocket(t, c.openAt(at(webIP, 6379)), "any"),

		"subnet TCP": c.holdTCP(publicIP), "subnet IPv6": c.holdTCP("fd00::2"),
		"subnet HTTP": c.holdHTTP(publicIP, "any"), "subnet TLS": c.holdTLS(publicIP, "any"),
		"address TCP": c.holdTCP(thirdIP), "address HTTP": c.holdHTTP(thirdIP, "any"),
		"address TLS": c.holdTLS(thirdIP, "any"), "explicit listener": greeted(t, w.web.openAt("127.0.0.1:7000")),

		"Kuma HTTP host": c.holdHTTP(webIP, "kuma.test"), "Kuma TLS host": c.holdTLS(webIP, "tls.kuma.test"),
		"Kuma TCP host": c.holdTLS(webIP, ""), "Kuma TCP host with a name": c.holdTLS(webIP, "any"),
		"Kuma TCP": greeted(t, c.openAt("240.0.0.1:80")), "Kuma HTTP": webSocket(t, c.openAt("240.0.0.2:80"), "a"),
		"egress TCP": greeted(t, c.openAt("240.0.0.3:80")), "egress HTTP": webSocket(t, c.openAt("240.0.0.4:80"), "a"),
		"egress alone":  greeted(t, tls.Client(w.connect(nil, egressPort), asProxy)),
		"wildcard HTTP": c.holdHTTP(webIP, "a.cloud.test"), "wildcard TLS": c.holdTLS(webIP, "a.cloud.test"),
	}
	return inside, outside, by
}

// drainQuickly makes a changed listener close its connections after a second, instead of ten minutes.
func (w *podPair) drainQuickly() {
	w.client.flags = []string{"--drain-time-s", "1"}
	w.web.flags = w.client.flags
}

func (p *pod) awaitStatus(text string) {
	p.t.Helper()
	p.expect(text, "true", func() string { return fmt.Sprint(strings.Contains(p.String(), text)) })
}

// survive expects connections to outlast three reviews. The end of a younger one shows that orders take effect.
func (w *podPair) survive(what string, open connections) {
	c := w.client
	c.t.Helper()
	canary := externalService("240.0.0.9", greeterPort, mesh.TCP)
	put(w.table, canary)
	c.expectGreeting(captured, "240.0.0.9:80", "hello")
	young := connections{"the youngest connection": greeted(c.t, c.openAt("240.0.0.9:80"))}
	time.Sleep(max(3*ads.ReportEvery(), time.Second))
	canary = externalService("240.0.0.9", greeterPort, mesh.TCP)
	canary.External.Backends[0].Access = nil
	put(w.table, canary)
	expectClosed(c.t, what, young)
	if expectOpen(c.t, open); c.t.Failed() {
		c.t.Fatalf("allowed connections did not survive %s", what)
	}
}

// restart replaces agents, which get reports before they get the mesh. It then lacks the withdrawn destinations.
func (w *podPair) restart(pods []*pod, withdrawn ...*mesh.Destination) {
	before, _ := w.table.Since(0)
	w.table = new(mesh.Table)
	for _, p := range pods {
		p.stop()
		p.start(w.table)
	}
	for _, p := range pods {
		p.awaitStatus("waiting for the mesh's services")
	}
	time.Sleep(ads.ReportEvery() * 3 / 2)
	resources := maps.Clone(before.Put)
	for _, d := range withdrawn {
		delete(resources, d.Name)
	}
	w.table.Apply(resources, nil)
	for _, p := range pods {
		p.awaitStatus("synced")
	}
}

func TestEveryAllowedConnectionStaysOpen(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		w.drainQuickly()
		open, outside, _ := w.openEveryKind()
		maps.Copy(open, outside)
		w.survive("three reviews", open)

		put(w.table, opened("new.test", streamPort, mesh.HTTP), opened("new.test", securePort, mesh.TCP),
			opened("new.test", greeterPort, mesh.Unknown), service("new", 2, port(80, mesh.HTTP)),
			viaEgress(externalService("240.0.0.5", greeterPort, mesh.TCP)))
		pods := []*pod{w.client, w.web}
		for _, p := range pods {
			p.enforce(policy.PeerModes{Mode: policy.Permissive}, authorize("no-bob", policy.Deny, fromAccount("bob")))
		}
		w.survive("an unrelated edit", open)

		w.restart(pods, opened("new.test", securePort, mesh.TCP))
		w.survive("a restart", open)
	})
}

func TestAWithdrawalDuringARestartCloses(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		inside, outside, by := w.openEveryKind()
		w.survive("three reviews", outside)
		w.restart([]*pod{w.client, w.web}, by...)
		expectClosed(t, "withdrawn", outside)
		expectOpen(t, inside)

		for _, p := range []*pod{w.client, w.web} {
			p.stop()
			p.enforce(policy.PeerModes{Mode: policy.Permissive}, allowOnly("nobody"))
			p.start(w.table)
		}
		expectClosed(t, "denied", inside)
	})
}

func TestOtherHostsOutlastTheLastNameOfTheirPort(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		c := w.client
		w.drainQuickly()
		names := []*mesh.Destination{
			leading(opened("a.test", streamPort, mesh.HTTP), webIP, streamPort),
			leading(opened("a.test", securePort, mesh.TCP), webIP, securePort),
		}
		put(w.table, names[0], names[1], opened(publicIP+"/20", securePort, mesh.TCP))
		w.startOutside()
		open := connections{"subnet": c.holdTLS(publicIP, "other.test")}
		w.table.Apply(nil, []string{names[1].Name})
		w.survive("the last name", open)

		put(w.table, names...)
		setEgress(w.table, true)
		c.expectGreeting(captured, at(publicIP, greeterPort), "hello")
		open = connections{}
		for _, ip := range []string{webIP, publicIP} {
			open["TLS to "+ip] = c.holdTLS(ip, "other.test")
			open["HTTP to "+ip] = c.holdHTTP(ip, "other.test")
			open["TCP to "+ip] = c.holdTCP(ip)
		}
		w.survive("three reviews with passthrough", open)
		w.table.Apply(nil, []string{names[0].Name})
		w.restart([]*pod{c}, names[1])
		w.survive("a restart with passthrough", open)
	})
}

func TestAConnectionStaysIfAnotherEntryOpensIt(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		c := w.client
		before := []*mesh.Destination{
			opened(publicIP+"/20", streamPort, mesh.HTTP), opened(publicIP+"/20", securePort, mesh.TCP),
			opened("api.test", streamPort, mesh.HTTP), opened("api.test", securePort, mesh.TCP),
			opened("api.test", greeterPort, mesh.Unknown), openedAddress(thirdIP, securePort, mesh.TCP),
		}
		put(w.table, before...)
		put(w.table, externalService("240.0.0.1", greeterPort, mesh.TCP),
			externalService("240.0.0.2", greeterPort, mesh.TCP))
		w.startOutside("api.test")
		open := connections{
			"subnet to Host": c.holdHTTP(publicIP, "New.test.:8090"), "subnet to SNI": c.holdTLS(publicIP, "new.test"),
			"name to subnet": c.holdHTTP(webIP, "api.test"), "name to address": c.holdTLS(webIP, "api.test"),
			"address to name": c.holdTLS(thirdIP, "new.test"), "moved entry": c.holdTCP(webIP),
			"renamed backend": greeted(t, c.openAt("240.0.0.1:80")), "other port": c.holdHTTP(publicIP, "new.test:1"),
		}
		closed := connections{
			"other Host": c.holdHTTP(publicIP, "other.test"),
			"other SNI":  c.holdTLS(publicIP, "other.test"), "removed backend": greeted(t, c.openAt("240.0.0.2:80")),
		}
		moved := opened("api.test", greeterPort, mesh.Unknown)
		moved.Name = "shop/" + moved.Name
		renamed := externalService("240.0.0.1", greeterPort, mesh.TCP)
		renamed.External.Backends[0].Name = "renamed"
		replaced := externalService("240.0.0.2", greeterPort, mesh.TCP)
		replaced.External.Backends[0].Name = "replaced"
		replaced.External.Backends[0].Address = secondIP
		put(w.table, opened("new.test", streamPort, mesh.HTTP), opened("new.test", securePort, mesh.TCP),
			opened(webIP+"/20", streamPort, mesh.HTTP), openedAddress(webIP, securePort, mesh.TCP),
			moved, renamed, replaced)
		for _, d := range before {
			w.table.Apply(nil, []string{d.Name})
		}
		expectClosed(t, "without an entry", closed)
		w.survive("the replacement", open)
	})
}

func TestAConnectionToThePortsDefaultHostStays(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		entry := opened("api.test", greeterPort, mesh.Unknown)
		entry.Outside.TakesPort = true
		put(w.table, entry)
		w.startOutside("api.test")
		open := connections{"another address": w.client.holdTCP("192.0.2.77")}
		w.survive("the reviews", open)
		w.table.Apply(nil, []string{entry.Name})
		expectClosed(t, "without the entry", open)
	})
}

func TestAConnectionStaysUntilAServerHasAnswered(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		c := w.client
		entry := opened("api.test", securePort, mesh.TCP)
		put(w.table, entry)
		w.startOutside("api.test")
		open := connections{"HTTPS": c.holdTLS(publicIP, "api.test")}
		c.stop()
		w.table.Apply(map[string]*mesh.Resource{
			mesh.PartialKey: {}, mesh.RangeOf(netip.MustParseAddr(publicIP), "").Key(): {},
		}, []string{entry.Name})
		server := &manualTopics{table: w.table}
		c.topics = server
		c.start(w.table)
		w.survive("the wait for an entry that may have the address", open)
		if _, asked := server.asked.Load(publicIP); !asked {
			t.Error("the agent has not asked about the address")
		}
		server.answer(publicIP)
		expectClosed(t, "withdrawn", open)
	})
}

func TestAnHTTPSDownloadOfTwoMinutesCompletes(t *testing.T) {
	if !process.Full() {
		t.Skip("set CHANCERY_FULL=1")
	}
	withPodPair(t, func(t *testing.T, w *podPair) {
		const seconds, perSecond = 120, 64 << 10
		w.web.serve(":443", w.serverTLS(), func(out http.ResponseWriter, _ *http.Request) {
			for range seconds {
				out.Write(make([]byte, perSecond))
				time.Sleep(time.Second)
			}
		})
		put(w.table, opened("api.test", 443, mesh.TCP))
		w.startOutside("api.test")
		transport := w.client.transport(captured)
		defer transport.CloseIdleConnections()
		transport.TLSClientConfig.ServerName = "api.test"
		r, err := (&http.Client{Transport: transport, Timeout: 5 * time.Minute}).Get("https://" + publicIP)
		must(t, err)
		defer r.Body.Close()
		if n, err := io.Copy(io.Discard, r.Body); err != nil || n != seconds*perSecond {
			t.Errorf("got %d bytes: %v", n, err)
		}
	})
}
