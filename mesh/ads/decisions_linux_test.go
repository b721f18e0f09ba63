package ads_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const streamPort = 8090

func exactly(field policy.Field, text string) policy.Clause {
	return policy.Clause{{Field: field, Values: []policy.Value{policy.StringValue(text)}}}
}

func fromAccount(account string) policy.Rule {
	return policy.Rule{From: []policy.Clause{exactly(policy.FieldPrincipal, "td/ns/shop/sa/"+account)}}
}

// toPath is limited to the HTTP port, because on TCP a DENY rule matches without its path.
func toPath(path string) policy.Rule {
	port := policy.Match{Field: policy.FieldPort, Values: []policy.Value{{Type: policy.Port, Number: streamPort}}}
	return policy.Rule{To: []policy.Clause{append(exactly(policy.FieldPath, path), port)}}
}

// authorize adds a policy. One whose name starts with "would-" is a dry run.
func authorize(name string, action policy.Action, rules ...policy.Rule) func(*policy.Set) {
	return func(s *policy.Set) {
		s.Authorizations = append(s.Authorizations, &policy.Authorization{
			Ref: policy.Ref{Kind: "AuthorizationPolicy", Namespace: "shop", Name: name}, Action: action,
			Target: policy.Target{Namespace: "shop"}, Rules: rules, DryRun: strings.HasPrefix(name, "would-"),
		})
	}
}

// serveStreams starts an application whose requests and upgraded connections echo lines until they are closed.
func (w *podPair) serveStreams() {
	server := &http.Server{Protocols: new(http.Protocols)}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	server.Handler = http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		control := http.NewResponseController(out)
		if r.Header.Get("Upgrade") != "" {
			conn, _, _ := control.Hijack()
			defer conn.Close()
			fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n")
			io.Copy(conn, conn)
			return
		}
		control.EnableFullDuplex()
		control.Flush()
		for lines := bufio.NewScanner(r.Body); lines.Scan(); control.Flush() {
			fmt.Fprintln(out, lines.Text())
		}
	})
	must(w.web.t, w.web.inside(func() error {
		l, err := net.Listen("tcp", fmt.Sprint(":", streamPort))
		if err == nil {
			go server.Serve(l)
		}
		return err
	}))
	w.web.t.Cleanup(func() { server.Close() })
}

// connect dials the web pod's proxy: as a mesh proxy with an identity would, or with nil in plaintext.
func (w *podPair) connect(as *trust.Identity, port int, alpn ...string) net.Conn {
	conn := pkitest.Must(w.client.dial(uncaptured, fmt.Sprint(webIP, ":", port)))
	w.client.t.Cleanup(func() { conn.Close() })
	if as == nil {
		return conn
	}
	return tls.Client(conn, &tls.Config{
		InsecureSkipVerify: true, NextProtos: append(alpn, "istio"),
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return &tls.Certificate{Certificate: [][]byte{as.Chain[0].Raw}, PrivateKey: as.Key}, nil
		},
	})
}

// echo is an open connection or stream.
type echo struct {
	io.Writer
	lines chan string // closed when it ends
}

func newEcho(r io.Reader, w io.Writer) *echo {
	e := &echo{w, make(chan string, 10)}
	go func() {
		defer close(e.lines)
		for lines := bufio.NewScanner(r); lines.Scan(); {
			e.lines <- lines.Text()
		}
	}()
	return e
}

// next returns the next line, or "closed". It waits as long as closing a connection may take.
func (e *echo) next() string {
	select {
	case line, open := <-e.lines:
		if !open {
			return "closed"
		}
		return line
	case <-time.After(30 * time.Second):
		return "timeout"
	}
}

func (w *podPair) openTCP(as *trust.Identity) *echo {
	conn := w.connect(as, greeterPort)
	if got := readLine(conn); got != "hello" {
		w.client.t.Fatalf("greeting: %s", got)
	}
	conn.SetDeadline(time.Time{})
	return newEcho(conn, conn)
}

// openHTTP starts an HTTP/2 stream, or upgrades an HTTP/1.1 connection.
func (w *podPair) openHTTP(as *trust.Identity, path string, upgrade bool) *echo {
	return w.streamOn(w.connect(as, streamPort), "http://web"+path, upgrade)
}

func (w *podPair) streamOn(conn net.Conn, url string, upgrade bool) *echo {
	body, send := io.Pipe()
	w.client.t.Cleanup(func() { send.Close() })
	request := pkitest.Must(http.NewRequest("POST", url, body))
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.DialContext = func(context.Context, string, string) (net.Conn, error) {
		return struct{ net.Conn }{conn}, nil
	}
	if transport.Protocols.SetUnencryptedHTTP2(!upgrade); upgrade {
		request = pkitest.Must(http.NewRequest("GET", url, nil))
		request.Header = http.Header{"Connection": {"upgrade"}, "Upgrade": {"websocket"}}
	}
	request.Header.Set("X-Team", "blue")
	r := pkitest.Must(transport.RoundTrip(request))
	if r.StatusCode > http.StatusOK {
		w.client.t.Fatalf("%s: %s", url, r.Status)
	}
	if upgrade {
		return newEcho(r.Body, r.Body.(io.Writer))
	}
	return newEcho(r.Body, send)
}

func streamService() *mesh.Destination {
	return service("web", 1, port(80, mesh.HTTP, web(streamPort, true)), port(3306, mesh.TCP, web(greeterPort, true)))
}

// expectLine waits for a line of the proxy's access log whose fields contain the given texts.
func (p *pod) expectLine(fieldsAndTexts ...string) {
	p.t.Helper()
	p.envoy.WaitFor(p.t, process.Timeout, fmt.Sprint("a line with ", fieldsAndTexts), func() error {
		for line := range strings.Lines(p.envoy.Log()) {
			var fields map[string]any
			found := json.Unmarshal([]byte(line), &fields) == nil
			for i := 0; i < len(fieldsAndTexts); i += 2 {
				found = found && strings.Contains(fmt.Sprint(fields[fieldsAndTexts[i]]), fieldsAndTexts[i+1])
			}
			if found {
				return nil
			}
		}
		return errors.New("not logged")
	})
}

func TestForbiddenConnectionsClose(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		put(w.table, streamService())
		w.serveStreams()
		blue := policy.Rule{When: policy.Clause{{
			Field: policy.FieldHeader, Key: []string{"x-team"}, Values: []policy.Value{policy.StringValue("blue")},
		}}}
		greeter := policy.Rule{To: []policy.Clause{{{
			Field: policy.FieldPort, Values: []policy.Value{{Type: policy.Port, Number: greeterPort}},
		}}}}
		w.web.enforce(policy.PeerModes{Mode: policy.Permissive}, authorize("blue", policy.Allow, blue, greeter))
		w.startCaptured()
		w.web.awaitTaken()
		proxied := pkitest.Must(w.client.dial(captured, "10.96.0.1:3306"))
		defer proxied.Close()
		open := map[string]*echo{
			"client tcp": newEcho(proxied, proxied), "plain tcp": w.openTCP(nil),
			"plain stream": w.openHTTP(nil, "/", false), "plain upgrade": w.openHTTP(nil, "/", true),
			"admin stream": w.openHTTP(issue(w.ca, "carol"), "/admin?token=secret", false),
		}
		if got := open["client tcp"].next(); got != "hello" {
			t.Fatalf("greeting: %s", got)
		}
		for _, name := range []string{"alice", "bob", "carol"} {
			as := issue(w.ca, name)
			open[name+" tcp"] = w.openTCP(as)
			open[name+" stream"] = w.openHTTP(as, "/", false)
			open[name+" upgrade"] = w.openHTTP(as, "/", true)
		}
		// The connections are idle while they wait to be closed. Each step also forbids one that is younger than all
		// others, so every other one has been reviewed when that one ends.
		step := func(mode policy.Mode, closed string, policies ...func(*policy.Set)) {
			t.Helper()
			w.web.enforce(policy.PeerModes{Mode: mode}, policies...)
			for name, e := range open {
				if who, _, _ := strings.Cut(name, " "); who == closed {
					if got := e.next(); got != "closed" {
						t.Fatalf("%s is forbidden: %s", name, got)
					}
					delete(open, name)
				}
			}
			canary := w.openTCP(issue(w.ca, "canary-"+closed))
			w.web.enforce(policy.PeerModes{Mode: mode},
				append(policies, authorize("z", policy.Deny, fromAccount("canary-"+closed)))...)
			if got := canary.next(); got != "closed" {
				t.Fatalf("the youngest connection is forbidden: %s", got)
			}
			for name, e := range open {
				if fmt.Fprintln(e, "ping"); e.next() != "ping" {
					t.Fatalf("%s was closed by the edit that forbids %s", name, closed)
				}
			}
		}
		step(policy.Permissive, "nobody", authorize("blue", policy.Allow, blue, greeter),
			authorize("would-deny", policy.Deny, policy.Rule{}))
		step(policy.Permissive, "admin", authorize("no-admin", policy.Deny, toPath("/admin")))
		step(policy.Permissive, "alice", authorize("no-alice", policy.Deny, fromAccount("alice")))
		step(policy.Strict, "plain")

		w.web.stop()
		w.web.start(w.table)
		step(policy.Strict, "bob",
			authorize("some", policy.Allow, fromAccount("carol"), fromAccount("client"), fromAccount("canary-*")))
		step(policy.Strict, "client", authorize("chancery:revoked-identities", policy.Deny, fromAccount("client")))

		w.web.enforce(policy.PeerModes{Mode: policy.Strict},
			authorize("chancery:revoked-identities", policy.Deny, fromAccount("web")))
		for name, e := range open {
			if got := e.next(); got != "closed" {
				t.Errorf("%s leads to a revoked server: %s", name, got)
			}
		}
		for _, chain := range []string{"mtls-tcp", "mtls-http"} {
			w.web.expectLine("chain", chain, "downstream_peer_uri_san", id("alice"), "closed_by_policy", "no-alice")
		}
		if strings.Contains(w.web.envoy.Log(), "secret") {
			t.Error("the log has a query")
		}
	})
}

// STRICT would close these, so they must be found although they never end.
func TestOpenPlaintextStreamsAreLogged(t *testing.T) {
	if process.Full() {
		t.Skip("at the real interval, a sampled entry can take minutes; the stage packages runs this with a short one")
	}
	for name, upgrade := range map[string]bool{"stream": false, "upgrade": true} {
		t.Run(name, func(t *testing.T) {
			withPodPair(t, func(t *testing.T, w *podPair) {
				put(w.table, streamService())
				w.serveStreams()
				w.startCaptured()
				e := w.openHTTP(nil, "/?token=secret", upgrade)
				w.web.expect("the plaintext clients", fmt.Sprint(clientIP, " ", streamPort), func() string {
					var logs ads.PlaintextScanner
					logs.Read(strings.NewReader(w.web.envoy.Log()))
					r, err := logs.Report()
					if err != nil || len(r.Senders) != 1 {
						return fmt.Sprint(r, err)
					}
					return fmt.Sprint(r.Senders[0].Client, " ", r.Senders[0].Port)
				})
				if fmt.Fprintln(e, "ping"); e.next() != "ping" {
					t.Error("it was logged only because it ended")
				}
				if strings.Contains(w.web.envoy.Log(), "secret") {
					t.Error("the log has a query")
				}
			})
		})
	}
}

// Policies name the application's port, on which the proxy does not listen.
func TestForbiddenConnectionsCloseWithoutCapture(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		setPassthrough(w.table, false)
		w.web.startEnvoy(ads.Proxy{
			Inbound: []ads.Inbound{pkitest.Must(ads.ParseInbound("7306=3306/tcp"))}, NoAccessLog: true,
		})
		w.web.awaitReady()
		conn := w.connect(nil, 7306)
		fmt.Fprintln(conn, "ping")
		e := newEcho(conn, conn)
		if got := e.next() + e.next(); got != "helloping" {
			t.Fatal(got)
		}
		// A client that does not read must not keep its connection by leaving data in the proxy's buffers.
		stalled := w.connect(nil, 7306)
		stalled.SetWriteDeadline(time.Now().Add(ioTimeout))
		fmt.Fprintln(stalled, "ping")
		readLine(stalled)
		stalled.SetWriteDeadline(time.Now().Add(200 * time.Millisecond))
		for err := error(nil); err == nil; {
			_, err = stalled.Write(make([]byte, 1<<20))
		}
		w.web.enforce(policy.PeerModes{Mode: policy.Permissive, Ports: map[uint16]policy.Mode{3306: policy.Strict}})
		if got := e.next(); got != "closed" {
			t.Errorf("plaintext under STRICT: %s", got)
		}
		stalled.SetReadDeadline(time.Now().Add(ioTimeout))
		if _, err := io.Copy(io.Discard, stalled); os.IsTimeout(err) {
			t.Error("the connection with full buffers stayed open")
		}
	})
}

func TestDecisionsAreLogged(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		impostor := service("impostor", 2, port(80, mesh.HTTP, web(httpPort, true)))
		impostor.Identities = []string{id("other")}
		put(w.table, webService(true), impostor, service("empty", 3, port(80, mesh.HTTP)),
			service("down", 4, port(80, mesh.HTTP, web(8099, true))))
		w.web.enforce(policy.PeerModes{Mode: policy.Strict},
			authorize("watch", policy.Audit, fromAccount("client")),
			authorize("would-allow", policy.Allow, fromAccount("other")),
			authorize("would-deny", policy.Deny, fromAccount("other"), fromAccount("client")))
		w.startCaptured()
		c := w.client
		c.expectGet(captured, "http://10.96.0.1/", "mtls client")
		c.expectGet(captured, "https://10.96.0.1/", `tls "" 0`)
		for _, chain := range []string{"mtls-http", "mtls-tcp"} {
			w.web.expectLine("chain", chain, "audit", "ns[shop]-policy[watch]-rule[0]",
				"dry_run_deny", "ns[shop]-policy[would-deny]-rule[1]", "dry_run_allow_result", "denied")
		}

		c.expectGet(captured, "http://10.96.0.3/", "503")
		c.expectLine("direction", "outbound", "details", "no_healthy_upstream")
		c.expectGet(captured, "http://10.96.0.4/", "closed") // as without the proxies
		w.web.expectLine("response_code", "503", "upstream_transport_failure_reason", "Connection")
		c.expectGet(captured, "http://10.96.0.2/", "503")
		w.web.expectLine("event", "handshake_failed", "client", clientIP)
		readLine(w.connect(issue(pkitest.New(t, "other", nil), "client"), httpPort))
		w.web.expectLine("event", "handshake_failed", "failure", "CERTIFICATE_VERIFY_FAILED")

		for _, url := range []string{"http://" + webIP + ":8080/?token=secret", "https://" + webIP + ":8443/"} {
			c.expectGet(uncaptured, url, "closed")
		}
		fmt.Fprintln(w.connect(nil, greeterPort), "not TLS")
		w.web.expect("the refused clients", "3306 true, 8080 true, 8081 true, 8443 true, ", func() (found string) {
			if !strings.Contains(w.web.envoy.Log(), fmt.Sprintf(`%s:%d"`, webIP, otherHTTPPort)) {
				silent := w.connect(nil, otherHTTPPort) // it waits for a greeting, and gives up
				silent.SetReadDeadline(time.Now().Add(1200 * time.Millisecond))
				silent.Read(make([]byte, 1))
				silent.Close()
			}
			var logs ads.PlaintextScanner
			logs.Read(strings.NewReader(w.web.envoy.Log()))
			r, err := logs.Report()
			if err != nil {
				return err.Error()
			}
			for _, s := range r.Senders {
				found += fmt.Sprintf("%d %t, ", s.Port, s.Entries == s.Refused)
			}
			return found
		})
		if strings.Contains(w.web.envoy.Log(), "secret") {
			t.Error("the log has a query")
		}
	})
}
