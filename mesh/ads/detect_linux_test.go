package ads_test

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/wasm/httpguard"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const (
	// pastDetection is longer than both proxies together wait for a client's first bytes.
	pastDetection = 2500 * time.Millisecond
	// The ports of an application that takes anything for a request. Only the second has a declared protocol, TCP.
	lenientPort, declaredPort = 7001, 7002
	// namedPort is that of an external service that clients dial by name.
	namedPort = 7003
	// unaskedPort gets no request, so it never answers HTTP.
	unaskedPort = 7004
)

// serveLenient answers each block of lines with the identity header in it.
func (p *pod) serveLenient(port int) {
	var l net.Listener
	must(p.t, p.inside(func() (err error) {
		l, err = net.Listen("tcp", fmt.Sprint(":", port))
		return err
	}))
	p.t.Cleanup(func() { l.Close() })
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go func() {
				defer c.Close()
				lines := bufio.NewScanner(c)
				caller := ""
				lines.Buffer(nil, 1<<20)
				for started := false; lines.Scan() && (!started || lines.Text() != ""); {
					started = started || lines.Text() != ""
					if value, ok := strings.CutPrefix(strings.ToLower(lines.Text()), "x-forwarded-client-cert:"); ok {
						caller += value
					}
				}
				fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s",
					len(caller), caller)
			}()
		}
	}()
}

// exchange sends the parts with a pause between them, and returns all that the server sends.
func exchange(conn net.Conn, pause time.Duration, parts ...string) string {
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(ioTimeout))
	for i, part := range parts {
		if i > 0 {
			time.Sleep(pause)
		}
		io.WriteString(conn, part) // the proxy may have closed the connection
	}
	answer, err := io.ReadAll(conn)
	if os.IsTimeout(err) {
		return "timeout"
	}
	return string(answer)
}

func TestHTTPNeverPassesAsTCP(t *testing.T) {
	const headers = "Host: web\r\nConnection: close\r\nX-Forwarded-Client-Cert: forged\r\n\r\n"
	const request = "GET / HTTP/1.1\r\n" + headers
	requests := map[string][]string{
		"prompt":       {request},
		"late":         {"", request},
		"split method": {"GE", request[2:]},
		"split line":   {"get / HT", "TP/1.1\r\n" + headers},
		"blank lines":  {"\r\n\r\n" + request},
		"late blank":   {"\r\n", request},
		"lower case":   {"get / HTTP/1.1\r\n" + headers},
		"other method": {"FROB / HTTP/1.1\r\n" + headers},
		"tabs":         {"GET\t/\tHTTP/1.1\r\n" + headers},
		"long line":    {"get /" + strings.Repeat("a", 100_000) + " HTTP/1.1\r\n" + headers},
		"HTTP/2":       {"", "PRI * HTTP/2.0\r\n" + headers},
		"HTTP/0.9":     {"", "GET /\r\n" + headers},
		"HTTP/1.0":     {"", "GET / HTTP/1.0\r\n" + headers},
		"RTSP":         {"OPTIONS * RTSP/1.0\r\n" + headers},
		"control":      {"\x00" + request},
	}
	withPodPair(t, func(t *testing.T, w *podPair) {
		w.web.serveLenient(lenientPort)
		w.web.serveLenient(declaredPort)
		w.web.serveLenient(namedPort)
		w.web.serveLenient(unaskedPort)
		setPassthrough(w.table, true)
		put(w.table, &mesh.Destination{
			Name: "external/api", Hosts: []string{"web"}, Ports: []mesh.Port{port(namedPort, mesh.HTTP)},
			External: &mesh.External{ByAddress: true},
		})
		put(w.table, &mesh.Destination{
			Name: "external/db", Hosts: []string{"db"}, Ports: []mesh.Port{port(namedPort+10, mesh.TCP)},
			External: &mesh.External{ByAddress: true},
		})
		w.web.serveLenient(namedPort + 10)
		put(w.table, service("web", 1,
			port(80, mesh.Unknown, web(lenientPort, true)), port(81, mesh.Unknown, web(lenientPort, true)),
			port(82, mesh.TCP, web(declaredPort, true)), port(3307, mesh.Unknown, web(greeterPort, true)),
			port(83, mesh.Unknown, web(unaskedPort, true))))
		w.startCaptured()
		c := w.client
		own := tls.Certificate{Certificate: [][]byte{c.identity.Chain[0].Raw}, PrivateKey: c.identity.Key}
		direct := func(port int) net.Conn { return pkitest.Must(c.dial(uncaptured, fmt.Sprint(webIP, ":", port))) }
		proxied := func(port int) net.Conn { return pkitest.Must(c.dial(captured, fmt.Sprint("10.96.0.1:", port))) }
		withALPN := func(alpn ...string) func() net.Conn {
			return func() net.Conn {
				return tls.Client(direct(lenientPort), &tls.Config{
					Certificates: []tls.Certificate{own}, InsecureSkipVerify: true, NextProtos: alpn,
				})
			}
		}
		clients := map[string]func() net.Conn{
			"mesh":       func() net.Conn { return proxied(81) },
			"plaintext":  func() net.Conn { return direct(lenientPort) },
			"ALPN istio": withALPN("istio"), "ALPN http/1.0": withALPN("http/1.0"), "no ALPN": withALPN(),
		}
		for _, mode := range []policy.Mode{policy.Permissive, policy.Strict} {
			if mode == policy.Strict {
				w.web.enforce(policy.PeerModes{Mode: mode})
				c.expectGet(uncaptured, "http://"+webIP+":8081/", "closed")
			}
			var wg sync.WaitGroup
			check := func(name string, conn net.Conn, parts []string, right func(string) bool) {
				wg.Go(func() {
					if got := exchange(conn, pastDetection, parts...); !right(got) {
						t.Errorf("%s, %s: got %.200q", mode, name, got)
					}
				})
			}
			contains := func(text string) func(string) bool {
				return func(got string) bool { return strings.Contains(got, text) }
			}
			for client, dial := range clients {
				if mode == policy.Permissive && (client == "no ALPN" || client == "ALPN http/1.0") {
					continue // it is taken for the application's own TLS
				}
				for name, parts := range requests {
					check(client+", "+name, dial(), parts, func(got string) bool {
						return !strings.Contains(got, "forged") && got != "timeout"
					})
				}
			}
			// Passed through, it would avoid the external service's access rules, and leave the mesh unchanged.
			check("late to an external host", pkitest.Must(c.dial(captured, fmt.Sprint(webIP, ":", namedPort))),
				requests["late"], contains("no healthy upstream"))
			check("late to an external TCP host", pkitest.Must(c.dial(captured, fmt.Sprint(webIP, ":", namedPort+10))),
				requests["late"], func(got string) bool { return got == "" })
			check("late on a web port", proxied(80), requests["late"], contains(id("client")))
			check("declared as TCP", proxied(82), requests["late"], contains("forged"))
			check("another protocol", proxied(81), []string{"EHLO client\r\n" + request}, contains("forged"))
			check("another protocol, late", proxied(83), []string{"", "EHLO client\r\n" + request}, contains("forged"))
			check("late, before any answer", proxied(83), requests["late"], func(got string) bool { return got == "" })
			check("chosen ALPN", clients["ALPN istio"](), []string{"AMQP\x00" + request}, contains("forged"))

			// Only the first line is checked, so a server-first protocol may carry any text later.
			greeted := proxied(3307)
			for _, step := range [][2]string{{"", "hello"}, {"EHLO client\n", "EHLO client"}, {"GET /\n", "GET /"}} {
				io.WriteString(greeted, step[0])
				if got := readLine(greeted); got != step[1] {
					t.Errorf("%s, server first: got %q, want %q", mode, got, step[1])
				}
			}
			greeted.Close()
			wg.Wait()
		}
		w.web.envoy.WaitLog(t, process.Timeout, httpguard.Message)
		c.envoy.WaitLog(t, process.Timeout, httpguard.Message)
	})
}
