package ads_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const feedPort, undeclaredFeedPort = 7013, 7014

var fromClientPod = policy.Rule{From: []policy.Clause{{{
	Field:  policy.FieldSourceIP,
	Values: []policy.Value{{Type: policy.Network, Net: netip.MustParsePrefix(clientIP + "/32")}},
}}}}

// serveFeed sends a line to each client, and then echoes. It returns the number of connections so far.
func (p *pod) serveFeed(port int) *atomic.Int32 {
	l := p.listenOn(port)
	accepted := new(atomic.Int32)
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			accepted.Add(1)
			go func() {
				defer c.Close()
				fmt.Fprintln(c, "event")
				io.Copy(c, c)
			}()
		}
	}()
	return accepted
}

func TestADeniedCallerGetsNoByte(t *testing.T) {
	t.Parallel()
	w := newPodPair(t)
	declared := w.web.serveFeed(feedPort)
	undeclared := w.web.serveFeed(undeclaredFeedPort)
	put(w.table, service("web", 1, port(90, mesh.TCP, web(feedPort, true)),
		port(91, mesh.Unknown, web(undeclaredFeedPort, true)), port(80, mesh.HTTP, web(httpPort, true))))
	w.startCaptured()
	c := w.client
	other := issue(w.ca, "other")
	direct := func(port int) net.Conn { return pkitest.Must(c.dial(uncaptured, fmt.Sprint(webIP, ":", port))) }
	callers := map[string]func(port int) net.Conn{
		"client": func(port int) net.Conn {
			return pkitest.Must(c.dial(captured, fmt.Sprint("10.96.0.1:", port-feedPort+90)))
		},
		"plaintext": direct,
		"other": func(port int) net.Conn {
			return tls.Client(direct(port), &tls.Config{
				Certificates:       []tls.Certificate{{Certificate: [][]byte{other.Chain[0].Raw}, PrivateKey: other.Key}},
				InsecureSkipVerify: true, NextProtos: []string{"istio"},
			})
		},
	}
	byName := policy.Rule{When: exactly(policy.FieldSNI, "outbound_.*")}
	granting := func(g policy.Grant) func(*policy.Set) {
		return func(s *policy.Set) { s.Ports = []policy.PortPolicy{{Grants: []*policy.Grant{&g}}} }
	}
	for i, x := range []struct {
		name, allowed string
		policy        func(*policy.Set)
	}{
		{"ALLOW", "client", authorize("readers", policy.Allow, fromAccount("client"))},
		{"DENY", "other plaintext", authorize("banned", policy.Deny, fromAccount("client"))},
		{"Linkerd's accounts", "other", granting(policy.Grant{
			Clients: policy.ClientsListed, Accounts: []string{"shop/other"},
		})},
		{"Linkerd's TLS", "client other", granting(policy.Grant{Clients: policy.ClientsTLS})},
		{"DENY by address", "", authorize("banned", policy.Deny, fromClientPod)},
		{"ALLOW by server name", "client other plaintext", authorize("readers", policy.Allow, byName)},
	} {
		if i > 2 && !process.Full() {
			break
		}
		w.enforceAlone(x.policy, "-prechecked")
		var wg sync.WaitGroup
		for caller, dial := range callers {
			for _, port := range []int{feedPort, undeclaredFeedPort} {
				wg.Go(func() {
					conn := dial(port)
					defer conn.Close()
					want := map[bool]string{true: "event", false: "closed"}[strings.Contains(x.allowed, caller)]
					if got := readLine(conn); got != want {
						t.Errorf("%s: %s reads %q on port %d", x.name, caller, got, port)
					}
				})
			}
		}
		wg.Wait()
		want := int32(len(strings.Fields(x.allowed)))
		if a, b := declared.Swap(0), undeclared.Swap(0); a != want || b != want {
			t.Errorf("%s: the applications have %d and %d connections; want %d", x.name, a, b, want)
		}
	}
	w.web.expectLine("connection_termination_details", "banned", "downstream_peer_uri_san", id("client"),
		"upstream_host", fmt.Sprint(webIP, ":", feedPort))
}

// The precheck must pass all bytes in both directions, and the end of each stream.
func TestAnAllowedCallerPassesThePrecheck(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		p := w.web
		setPassthrough(w.table, false)
		p.serveFeed(feedPort)
		p.enforce(policy.PeerModes{Mode: policy.Permissive}, authorize("would-ban", policy.Deny, policy.Rule{}))
		p.startEnvoy(ads.Proxy{Inbound: []ads.Inbound{
			pkitest.Must(ads.ParseInbound(fmt.Sprint("7090=", feedPort, "/tcp"))), pkitest.Must(ads.ParseInbound("7091=1/tcp")),
		}})
		p.awaitReady()
		dial := func(port string) net.Conn { return pkitest.Must(w.client.dial(uncaptured, webIP+":"+port)) }
		before := dial("7090")
		defer before.Close()
		if got := readLine(before); got != "event" {
			t.Errorf("without a restriction: %s", got)
		}

		onPort := policy.Clause{{Field: policy.FieldPort, Values: []policy.Value{{Type: policy.Port, Number: feedPort}}}}
		onPort[0].Values = append(onPort[0].Values, policy.Value{Type: policy.Port, Number: 1})
		w.enforceAlone(authorize("readers", policy.Allow, policy.Rule{From: fromClientPod.From, To: []policy.Clause{onPort}}),
			"-prechecked")
		conn := dial("7090")
		defer conn.Close()
		conn.SetDeadline(time.Now().Add(process.Timeout))
		data := strings.Repeat("PROXY line\r\n", 1<<20)
		go func() {
			io.WriteString(conn, data)
			conn.(*net.TCPConn).CloseWrite()
		}()
		if got, err := io.ReadAll(conn); string(got) != "event\n"+data || err != nil {
			t.Errorf("got %d of %d bytes, and %v", len(got), len(data), err)
		}
		if got := readLine(dial("7091")); got != "closed" {
			t.Errorf("without an application: %s", got)
		}
		p.expectLine("chain", "precheck")
		fmt.Fprintln(before, "still open")
		if got := readLine(before); got != "still open" {
			t.Errorf("the connection from before the policy: %s", got)
		}

		p.start(w.table)
		p.expect("the proxy", "true", func() string { return fmt.Sprint(len(p.Proxies()) == 1 && p.Proxies()[0].Synced) })
		if got := p.Proxies()[0].Unsupported; got != "" {
			t.Errorf("the proxy's status: %q", got)
		}
	})
}
