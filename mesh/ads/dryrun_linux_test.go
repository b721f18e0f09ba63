package ads_test

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/replay"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// startQuietWeb starts only the server's proxy, with metrics and the smaller log.
func (w *podPair) startQuietWeb() {
	put(w.table, streamService())
	w.serveStreams()
	must(w.web.t, w.web.inside(func() error {
		return capture.Apply([]netip.Addr{netip.MustParseAddr("192.0.2.99")}, capture.Exclusions{})
	}))
	w.web.startEnvoy(ads.Proxy{IPs: []netip.Addr{netip.MustParseAddr(webIP)}, AccessLog: mesh.LogExceptions, Metrics: true})
	w.web.awaitReady()
}

// wouldClose returns the lines about an account's connections that a dry run would close, on chains with a prefix.
func (p *pod) wouldClose(account, chain string) (lines []string) {
	for line := range strings.Lines(p.envoy.Log()) {
		var e struct {
			Event, Chain string
			Peer         string `json:"downstream_peer_uri_san"`
		}
		if json.Unmarshal([]byte(line), &e) == nil && e.Event == "would_close" && e.Peer == id(account) &&
			strings.HasPrefix(e.Chain, chain) {
			lines = append(lines, line)
		}
	}
	return lines
}

func TestADryRunLogsWhatEnforcingCloses(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		permissive := policy.PeerModes{Mode: policy.Permissive}
		w.startQuietWeb()
		open := map[string]*echo{}
		for _, name := range []string{"allowed", "denied", "unlisted"} {
			as := issue(w.ca, name)
			open[name+" tcp"] = w.openTCP(as)
			open[name+" stream"] = w.openHTTP(as, "/watch?token=secret", false)
			open[name+" upgrade"] = w.openHTTP(as, "/socket", true)
		}
		open["plain"] = w.openTCP(nil)
		enforce := func(prefix string) {
			w.web.enforce(permissive, authorize(prefix+"deny", policy.Deny, fromAccount("denied")),
				authorize("sends-later-connections-through-the-precheck", policy.Deny, fromAccount("nobody")),
				authorize(prefix+"allow", policy.Allow, fromAccount("allowed"), fromAccount("denied")))
		}

		enforce("would-")
		for account, result := range map[string][]string{
			"denied":   {"dry_run_deny", "ns[shop]-policy[would-deny]-rule[0]", "reason", "shop/would-deny denies it"},
			"unlisted": {"dry_run_allow_result", "denied", "reason", "none matches"},
		} {
			for _, which := range [][]string{{"chain", "mtls-tcp"}, {"path", "/watch"}, {"path", "/socket"}} {
				w.web.expectLine(append(append(which, result...), "event", "would_close", "downstream_peer_uri_san", id(account))...)
			}
		}
		w.web.expectLine("event", "would_close", "chain", "plain-tcp", "dry_run_allow_result", "denied")
		expectOpen(t, open)
		for _, line := range w.web.wouldClose("unlisted", "") {
			r, err := replay.Parse([]byte(line))
			if err != nil || r == nil || r.Then != replay.LetIn || r.Peer.String() != id("unlisted") ||
				r.TCP != (r.Port == greeterPort) {
				t.Fatalf("%s is replayed as %+v, %v", line, r, err)
			}
		}

		// The lines stop, although the connection stays. A later one's line shows that time has passed.
		later := 0
		w.web.expect("the lines of a TCP connection", "stopped", func() string {
			before := len(w.web.wouldClose("unlisted", "mtls-tcp"))
			later++
			w.openTCP(issue(w.ca, fmt.Sprint("later-", later)))
			w.web.expectLine("event", "would_close", "downstream_peer_uri_san", id(fmt.Sprint("later-", later)))
			if len(w.web.wouldClose("unlisted", "mtls-tcp")) > before {
				return "continuing"
			}
			return "stopped"
		})

		enforce("")
		for name, e := range open {
			if !strings.HasPrefix(name, "allowed") {
				expectClosed(t, "enforced", map[string]*echo{name: e})
				delete(open, name)
			}
		}
		expectOpen(t, open)
		if lines := w.web.wouldClose("allowed", ""); len(lines) > 0 || strings.Contains(w.web.envoy.Log(), "secret") {
			t.Errorf("the log has a query, or an allowed client:\n%s", w.web.envoy.Log())
		}
	})
}

// ask sends a request over mutual TLS. It returns the status, and the body or gRPC's status and message.
func (w *podPair) ask(as *trust.Identity, header string) string {
	conn := w.connect(as, streamPort, "istio-http/1.1")
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(ioTimeout))
	fmt.Fprintf(conn, "POST / HTTP/1.1\r\nHost: web\r\nContent-Length: 0\r\n%s\r\n", header)
	r := pkitest.Must(http.ReadResponse(bufio.NewReader(conn), nil))
	body, _ := io.ReadAll(r.Body)
	return strings.Join(strings.Fields(fmt.Sprintln(r.StatusCode, string(body), r.Header.Get("Grpc-Status"),
		r.Header.Get("Grpc-Message"))), " ")
}

func TestARevokedCallersDenialSaysSo(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		const grpc = "Content-Type: application/grpc\r\n"
		w.startQuietWeb()
		alice, bob, thief := issue(w.ca, "alice"), issue(w.ca, "bob"), issue(w.ca, "thief")
		open := map[string]*echo{"alice": w.openTCP(alice), "bob": w.openTCP(bob), "thief": w.openTCP(thief)}
		w.web.enforce(policy.PeerModes{Mode: policy.Strict},
			authorize("a-rule-that-comes-first", policy.Deny, fromAccount("alice"), fromAccount("bob")),
			authorize(enforcement.RevokedPolicy, policy.Deny, fromAccount("alice")))
		w.web.closures.Take(&chanceryv1.SyncUpdate{Closures: &chanceryv1.Closures{Paths: []string{thief.ID.Path()}}},
			thief.Bundle, true)
		expectClosed(t, "denied", open)
		w.web.awaitTaken()
		w.web.expectSeries("inbound_denials",
			"{peer=alice,reason=revoked} 1", "{peer=bob,reason=closed} 1", "{peer=thief,reason=revoked} 1")
		for _, account := range []string{"alice", "thief"} {
			w.web.expectLine("downstream_peer_uri_san", id(account), "closed_by_policy", "is revoked")
		}

		for _, c := range []struct {
			as           *trust.Identity
			header, want string
		}{
			{alice, "", "403 RBAC: access denied: the client's identity is revoked"},
			{alice, grpc, "200 7 RBAC: access denied: the client's identity is revoked"},
			{bob, "", "403 RBAC: access denied"},
			{thief, "", "503 the client's certificate is revoked"},
			{thief, grpc, "200 14 the client's certificate is revoked"},
		} {
			if got := w.ask(c.as, c.header); got != c.want {
				t.Errorf("%s gets %q, want %q", c.as.ID, got, c.want)
			}
		}
		conn := w.connect(alice, greeterPort)
		fmt.Fprintln(conn, "hello")
		if got := readLine(conn); got != "closed" {
			t.Errorf("a revoked identity's connection gets %q", got)
		}
		w.web.expectLine("downstream_peer_uri_san", id("alice"), "response_code_details", "[caller-is-revoked:")
		w.web.expectLine("downstream_peer_uri_san", id("thief"), "revoked", "the client's certificate is revoked")
		w.web.expectSeries(`inbound_denials_total{peer="`+id("bob"), ",reason=closed} 1", ",reason=policy} 1")
		for _, account := range []string{"alice", "thief"} {
			// The agent may also close the connection of a refused request, which counts too.
			w.web.expect(account+"'s denials", "true", func() string {
				all := w.web.series(`inbound_denials_total{peer="` + id(account))
				return fmt.Sprint(len(all) == 1 && all[0] >= ",reason=revoked} 3")
			})
		}
	})
}
