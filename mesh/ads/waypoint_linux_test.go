package ads_test

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// viaZtunnel connects to a pod's waypoint as its ztunnel does, for a caller at 10.1.0.8.
func (p *pod) viaZtunnel(caller, dialed string) net.Conn {
	conn := pkitest.Must(p.dial(uncaptured, fmt.Sprint("127.0.0.1:", mesh.WaypointPort)))
	p.t.Cleanup(func() { conn.Close() })
	conn.Write(process.ZtunnelHeader(netip.MustParseAddr(podIP), netip.MustParseAddrPort(dialed), caller))
	return conn
}

func (p *pod) askWaypoint(caller, dialed, path string, headers ...string) string {
	conn := p.viaZtunnel(caller, dialed)
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(ioTimeout))
	io.WriteString(conn, request(path, "open.shop", headers...))
	r, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return "closed"
	} else if r.StatusCode != http.StatusOK {
		return fmt.Sprint(r.StatusCode)
	}
	return string(pkitest.Must(io.ReadAll(r.Body)))
}

// askAgain returns the status of a request that keeps its connection, and whether the response closes that.
func askAgain(conn net.Conn) string {
	conn.SetDeadline(time.Now().Add(ioTimeout))
	io.WriteString(conn, "GET / HTTP/1.1\r\nHost: open\r\n\r\n")
	r, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return "closed"
	}
	io.Copy(io.Discard, r.Body)
	return fmt.Sprint(r.StatusCode, r.Close)
}

// asWaypoint makes a set that of the waypoint wp, with all its policies on the Service web.
func asWaypoint(s *policy.Set) {
	s.Workload.Labels = map[string]string{
		"gateway.networking.k8s.io/gateway-name": "wp", "gateway.istio.io/managed": "istio.io-mesh-controller",
	}
	s.Mesh.Providers = map[string]policy.Provider{"opa": {Type: "http", Service: "authz.local", Port: 9191}}
	refs := []policy.TargetRef{{Kind: "Service", Name: "web"}}
	for _, a := range s.Authorizations {
		a.Target.Refs = refs
		if a.Action == policy.Custom {
			a.Provider = "opa"
		}
	}
	for _, r := range s.Requests {
		r.Target.Refs = refs
	}
}

func behindWaypoint(name string, n int) *mesh.Destination {
	d := service(name, n, port(80, mesh.HTTP, web(httpPort, true)), port(81, mesh.Unknown, web(httpPort, true)),
		port(streamPort, mesh.HTTP, web(streamPort, true)), port(3306, mesh.TCP, web(greeterPort, true)))
	d.Waypoints = []string{"wp"}
	return d
}

func TestWaypointEnforcesPolicies(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		p := w.client
		w.serveStreams()
		guarded := behindWaypoint("web", 1)
		remote := behindWaypoint("remote", 4)
		guarded.RemoteAddresses = []netip.Addr{netip.MustParseAddr("10.97.0.1"), netip.MustParseAddr("10.96.0.2")}
		remote.Ports[0].Remote = remote.Ports[0].Endpoints
		remote.Ports[0].Endpoints = nil
		provider := opened("127.0.0.1", 9191, mesh.HTTP)
		provider.Outside = &mesh.Outside{Provider: "authz.local"}
		put(w.table, guarded, behindWaypoint("open", 2), service("direct", 3, guarded.Ports...), remote, provider)
		p.serve("127.0.0.1:9191", nil, func(out http.ResponseWriter, r *http.Request) {
			if r.Header.Get("X-Forwarded-Client-Cert") != "URI="+id("admin") {
				out.WriteHeader(http.StatusTeapot)
			}
		})
		onPath := func(path string) policy.Rule {
			r := toPath(path)
			r.To[0][1].Values = []policy.Value{{Type: policy.Port, Number: 80}, {Type: policy.Port, Number: 81}}
			return r
		}
		secret := onPath("/secret")
		token := onPath("/token")
		secret.From = fromAccount("client").From
		token.From = []policy.Clause{exactly(policy.FieldRequestPrincipal, "https://login.example/ada")}
		verify, sign := newIssuer()
		_, forge := newIssuer()
		strict := policy.PeerModes{Mode: policy.Strict}
		p.enforce(strict, verify, authorize("known", policy.Allow, fromAccount("client"), fromAccount("admin"), token),
			authorize("secret", policy.Deny, secret), authorize("ask", policy.Custom, onPath("/ask")),
			authorize("watch", policy.Audit, secret), asWaypoint)
		p.startEnvoy(ads.Proxy{Waypoint: true, IPs: []netip.Addr{netip.MustParseAddr(clientIP)}})
		p.awaitReady()
		const at = "10.96.0.1:80"
		for _, x := range []struct{ caller, dialed, path, header, want string }{
			{id("client"), at, "/", "", "mtls client"},
			{id("client"), at, "/", "X-Forwarded-Client-Cert: URI=" + id("admin"), "mtls client"},
			{id("client"), at, "/secret", "", "403"}, {id("admin"), at, "/secret", "", "mtls admin"},
			{id("client"), at, "/a/..%2Fsecret", "", "403"}, {id("client"), at, "/a%2Fsecret", "", "mtls client"},
			{id("client"), "10.96.0.1:81", "/secret", "", "403"}, {id("client"), "10.96.0.1:81", "/", "", "mtls client"},
			{id("client"), "10.97.0.1:80", "/secret", "", "403"}, {id("client"), "10.97.0.1:80", "/", "", "mtls client"},
			{id("other"), at, "/", "", "403"}, {id("other"), "10.96.0.2:80", "/", "", "mtls other"},
			{id("other"), at, "/token", "Authorization: Bearer " + sign("ada"), "mtls other"},
			{id("client"), at, "/", "Authorization: Bearer " + forge("ada"), "401"},
			{id("client"), at, "/ask", "", "418"}, {id("admin"), at, "/ask", "", "mtls admin"},
			{"", "10.96.0.2:80", "/", "", "closed"}, {"client", "10.96.0.2:80", "/", "", "closed"},
			{id("admin"), "10.96.0.3:80", "/", "", "closed"}, {id("admin"), "10.96.0.1:82", "/", "", "closed"},
			{id("admin"), webIP + ":8080", "/", "", "closed"}, {id("admin"), "127.0.0.1:15000", "/", "", "closed"},
			{id("admin"), "10.96.0.4:80", "/", "", "503"},
		} {
			if got := p.askWaypoint(x.caller, x.dialed, x.path, cmp.Or(x.header, "A: b")); got != x.want {
				t.Errorf("%+v: got %q", x, got)
			}
		}
		p.expectLine("path", "/secret", "downstream_peer_uri_san", id("client"), "downstream_direct_remote_address", podIP,
			"audit", "watch")
		if got := readLine(p.viaZtunnel("", "10.96.0.2:3306")); got != "closed" {
			t.Errorf("a caller without an identity reads %q", got)
		}
		if got := readLine(p.viaZtunnel(id("other"), "10.96.0.1:3306")); got != "closed" {
			t.Errorf("a denied caller reads %q", got)
		}
		if got := p.get(uncaptured, "http://127.0.0.1:15088"); got != "closed" {
			t.Errorf("a request without a header gets %q", got)
		}
		if _, err := w.web.dial(uncaptured, clientIP+":15088"); err == nil {
			t.Error("another pod reaches the listener")
		}

		open := func(caller, ip string) map[string]*echo {
			return map[string]*echo{
				"tcp":       greeted(t, p.viaZtunnel(id(caller), ip+":3306")),
				"WebSocket": webSocket(t, p.viaZtunnel(id(caller), fmt.Sprint(ip, ":", streamPort)), "web"),
			}
		}
		denied := open("client", "10.96.0.1")
		allowed := open("admin", "10.96.0.1")
		elsewhere := open("client", "10.96.0.2")
		p.enforce(strict, authorize("known", policy.Allow, fromAccount("admin")), asWaypoint)
		expectClosed(t, "no longer allowed", denied)
		expectOpen(t, allowed)
		expectOpen(t, elsewhere)
	})
}

// The test runs alone, because Envoy opens over a thousand streams at once.
func TestWaypointReportsServicesBeyondItsLimit(t *testing.T) {
	w := newPodPair(t)
	p := w.client
	setEgress(w.table, true)
	var all []*mesh.Destination
	for n := 100; n <= 200; n++ {
		all = append(all, behindWaypoint(fmt.Sprint("s", n), n))
	}
	p.enforce(policy.PeerModes{Mode: policy.Permissive}, asWaypoint)
	p.startEnvoy(ads.Proxy{Waypoint: true})
	p.awaitReady()
	if report := fmt.Sprint(p.Complaints()); !strings.Contains(report, "no Service uses") {
		t.Errorf("without Services, the agent reports %s", report)
	}
	put(w.table, all...)
	// Envoy needs seconds of processor time to load the filters of so many Services.
	p.expect("the last Service", "mtls a", func() string {
		return p.askWaypoint(id("a"), "10.96.0.199:80", "/")
	})
	last := p.askWaypoint(id("a"), "10.96.0.199:80", "/")
	beyond := p.askWaypoint(id("a"), "10.96.0.200:80", "/")
	if report := fmt.Sprint(p.Complaints()); last != "mtls a" || beyond != "closed" || !strings.Contains(report, "shop/s200") {
		t.Errorf("got %q and %q, with the report %s", last, beyond, report)
	}
	if got := p.askWaypoint("", "10.96.0.199:80", "/"); got != "closed" {
		t.Errorf("under PERMISSIVE, a caller without an identity gets %q", got)
	}
}

func TestAWaypointServesWithAFindingUntilItIsGuarded(t *testing.T) {
	t.Parallel()
	w := newPodPair(t)
	p := w.client
	var installerRuns atomic.Bool
	p.stop()
	p.guard = func(context.Context) error {
		if !installerRuns.Load() {
			return errors.New("the installer is down")
		}
		return nil
	}
	p.start(w.table)
	put(w.table, behindWaypoint("open", 2))
	p.enforce(policy.PeerModes{Mode: policy.Strict}, asWaypoint)
	p.startEnvoy(ads.Proxy{Waypoint: true, IPs: []netip.Addr{netip.MustParseAddr(clientIP)}})
	p.awaitReady()
	if got := p.askWaypoint(id("other"), "10.96.0.2:80", "/"); got != "mtls other" {
		t.Errorf("the waypoint answers %q", got)
	}
	const finding = "can claim a caller's identity, because the installer is down"
	if got := fmt.Sprint(p.Complaints()); !strings.Contains(got, finding) {
		t.Errorf("the agent reports %s", got)
	}
	installerRuns.Store(true)
	p.expect("the finding ends", "[]", func() string { return fmt.Sprint(p.Complaints()) })
}

func TestWaypointServesThePodsThatUseIt(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		p := w.client
		w.serveStreams()
		pods := &mesh.Destination{Name: "shop/pods:wp", Waypoints: []string{"wp"}}
		put(w.table, pods)
		onGateway := func(s *policy.Set) {
			for _, a := range s.Authorizations {
				if a.Ref.Name != "service" {
					a.Target.Refs = []policy.TargetRef{{Kind: "Gateway", Name: "wp"}}
				}
			}
		}
		strict := policy.PeerModes{Mode: policy.Strict}
		known := authorize("known", policy.Allow, fromAccount("client"))
		secret := toPath("/secret")
		secret.To[0][1].Values = []policy.Value{{Type: policy.Port, Number: httpPort}} // the pod's port
		p.enforce(strict, known, authorize("secret", policy.Deny, secret),
			authorize("service", policy.Allow, fromAccount("other")), asWaypoint, onGateway)
		p.startEnvoy(ads.Proxy{Waypoint: true, IPs: []netip.Addr{netip.MustParseAddr(clientIP)}})
		p.awaitReady()
		if got := fmt.Sprint(p.Complaints()); got != "[]" {
			t.Errorf("a waypoint whose pods are scaled to zero reports %s", got)
		}
		at := fmt.Sprint(webIP, ":", httpPort)
		if got := p.askWaypoint(id("client"), at, "/"); got != "closed" {
			t.Errorf("a pod that does not use the waypoint answers %q", got)
		}
		listed := *pods
		listed.Pods = []netip.Addr{netip.MustParseAddr(webIP)}
		put(w.table, &listed, behindWaypoint("web", 1))
		p.expect("the pod", "mtls client", func() string { return p.askWaypoint(id("client"), at, "/") })
		p.expect("the Service", "mtls other", func() string { return p.askWaypoint(id("other"), "10.96.0.1:80", "/") })
		for _, x := range [][4]string{
			{id("client"), at, "/secret", "403"}, {id("other"), at, "/", "403"}, {"", at, "/", "closed"},
			{id("client"), "127.0.0.1:15000", "/", "closed"},
		} {
			if got := p.askWaypoint(x[0], x[1], x[2]); got != x[3] {
				t.Errorf("%q: got %q", x, got)
			}
		}
		greeter := fmt.Sprint(webIP, ":", greeterPort)
		open := map[string]*echo{"tcp": greeted(t, p.viaZtunnel(id("client"), greeter))}
		open["WebSocket"] = webSocket(t, p.viaZtunnel(id("client"), fmt.Sprint(webIP, ":", streamPort)), "web")
		// A new pod must not drain the connections to others.
		kept := p.viaZtunnel(id("client"), at)
		askAgain(kept)
		more := listed
		more.Pods = append([]netip.Addr{netip.MustParseAddr("10.1.0.9")}, listed.Pods...)
		put(w.table, &more)
		p.expect("the new pod", "403", func() string { return p.askWaypoint(id("other"), "10.1.0.9:80", "/") })
		if got := askAgain(kept); got != "200 false" {
			t.Errorf("after a change of the pods, an open connection gets %q", got)
		}
		expectOpen(t, open)
		p.enforce(strict, authorize("known", policy.Allow, fromAccount("admin")), asWaypoint, onGateway)
		expectClosed(t, "no longer allowed", open)
	})
}

// Its client's ztunnel chooses a cluster only for a new connection.
func TestWaypointClosesConnectionsToAGlobalServiceWithoutBackends(t *testing.T) {
	w := newPodPair(t)
	p := w.client
	global := func(ready bool) *mesh.Destination {
		d := behindWaypoint("open", 2)
		d.RemoteAddresses = []netip.Addr{netip.MustParseAddr("10.97.0.1")}
		d.Ports[0].Endpoints[0].NotReady = !ready
		return d
	}
	put(w.table, global(true))
	p.enforce(policy.PeerModes{Mode: policy.Strict}, asWaypoint)
	p.startEnvoy(ads.Proxy{Waypoint: true, IPs: []netip.Addr{netip.MustParseAddr(clientIP)}})
	p.awaitReady()
	open := p.viaZtunnel(id("a"), "10.96.0.2:80")
	if got := askAgain(open); got != "200 false" {
		t.Fatalf("with a backend: %s", got)
	}
	put(w.table, global(false))
	p.expect("a new connection", "503 true", func() string { return askAgain(p.viaZtunnel(id("a"), "10.96.0.2:80")) })
	p.expect("the open connection", "closed", func() string { return askAgain(open) })
}
