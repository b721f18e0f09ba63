package ads_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const lateGRPCPort = 7011

func (p *pod) listenOn(port int) (l net.Listener) {
	must(p.t, p.inside(func() (err error) {
		l, err = net.Listen("tcp", fmt.Sprint(":", port))
		return err
	}))
	p.t.Cleanup(func() { l.Close() })
	return l
}

func (p *pod) serveLate() {
	server := grpc.NewServer()
	healthv1.RegisterHealthServer(server, health.NewServer())
	go server.Serve(p.listenOn(lateGRPCPort))
	p.t.Cleanup(server.Stop)
}

// postOn makes two requests with a forged identity on a connection, and returns their result if it is the same.
func postOn(conn net.Conn, path string, h2 bool) string {
	transport := &http.Transport{Protocols: new(http.Protocols), MaxConnsPerHost: 1}
	transport.Protocols.SetHTTP1(!h2)
	transport.Protocols.SetUnencryptedHTTP2(h2)
	transport.DialContext = func(context.Context, string, string) (net.Conn, error) { return conn, nil }
	defer conn.Close()
	post := func() string {
		r := pkitest.Must(http.NewRequest(http.MethodPost, "http://web"+path, strings.NewReader("x")))
		r.Header.Set("X-Forwarded-Client-Cert", "URI="+id("forged"))
		answer, err := (&http.Client{Transport: transport, Timeout: ioTimeout}).Do(r)
		if err != nil {
			return err.Error()
		}
		defer answer.Body.Close()
		if body, _ := io.ReadAll(answer.Body); answer.StatusCode == http.StatusOK {
			return string(body)
		}
		return fmt.Sprint(answer.StatusCode)
	}
	first := post()
	if first == "403" { // that can close the connection
		return first
	}
	if second := post(); second != first {
		return first + ", then " + second
	}
	return first
}

func checkHealthOn(conn net.Conn) string {
	client := pkitest.Must(grpc.NewClient("passthrough:web", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return conn, nil })))
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), ioTimeout)
	defer cancel()
	answer, err := healthv1.NewHealthClient(client).Check(ctx, new(healthv1.HealthCheckRequest))
	if err != nil {
		return err.Error()
	}
	return answer.Status.String()
}

// late makes calls on connections that have been silent for longer than the proxies wait.
type late struct {
	t *testing.T
	sync.WaitGroup
}

func (l *late) expect(name string, conn net.Conn, want string, call func(net.Conn) string) {
	l.Go(func() {
		time.Sleep(pastDetection)
		if got := call(conn); got != want {
			l.t.Errorf("%s: got %q, want %q", name, got, want)
		}
	})
}

func posting(path string, h2 bool) func(net.Conn) string {
	return func(conn net.Conn) string { return postOn(conn, path, h2) }
}

func onlyPath(path string) policy.Rule {
	return policy.Rule{To: []policy.Clause{exactly(policy.FieldPath, path)}}
}

func TestALateFirstRequestIsAnswered(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		w.web.serveLate()
		w.web.serveLenient(lenientPort)
		put(w.table, service("web", 1, port(81, mesh.Unknown, web(httpPort, true)),
			port(82, mesh.Unknown, web(lateGRPCPort, true)), port(83, mesh.Unknown, web(lenientPort, true)),
			port(84, mesh.Unknown, web(greeterPort, true)), port(85, mesh.Unknown, web(tlsPort, true))))
		w.startCaptured()
		c := w.client
		direct := func(port int) net.Conn { return pkitest.Must(c.dial(uncaptured, fmt.Sprint(webIP, ":", port))) }
		proxied := func(port int) net.Conn { return pkitest.Must(c.dial(captured, fmt.Sprint("10.96.0.1:", port))) }
		for _, port := range []int{84, 85} { // these must stay as they are
			c.get(captured, fmt.Sprint("http://10.96.0.1:", port))
		}
		c.expectGet(captured, "http://10.96.0.1:81/", "mtls client")
		c.get(captured, "http://10.96.0.1:83/")
		checkHealthOn(direct(lateGRPCPort))
		w.web.expect("the ports with an answer", "3", func() string {
			dump := w.web.admin("/config_dump?resource=dynamic_listeners")
			return fmt.Sprint(strings.Count(dump, "'chancery-late'"))
		})

		l := late{t: t}
		expect := func(path, mesh, plain string) {
			for _, h2 := range []bool{false, true} {
				l.expect(fmt.Sprint("mesh ", path, h2), proxied(81), mesh, posting(path, h2))
				l.expect(fmt.Sprint("plaintext ", path, h2), direct(httpPort), plain, posting(path, h2))
			}
		}
		expect("/", "mtls client", "plain")
		l.expect("gRPC", proxied(82), "SERVING", checkHealthOn)
		l.expect("server first", proxied(84), "hello", readLine)
		l.expect("TLS", proxied(85), `tls "" 0`, func(conn net.Conn) string {
			_, body, _ := strings.Cut(exchange(tls.Client(conn, &tls.Config{InsecureSkipVerify: true}), 0,
				"GET / HTTP/1.0\r\n\r\n"), "\r\n\r\n")
			return body
		})
		for name, conn := range map[string]net.Conn{"mesh": proxied(83), "plaintext": direct(lenientPort)} {
			if got := exchange(conn, 0, "EHLO client\r\n\r\n"); !strings.HasPrefix(got, "HTTP/1.1 200") {
				t.Errorf("%s: another protocol on a port that has answered HTTP gets %q", name, got)
			}
		}
		l.Wait()

		// The agent restarts. As TCP, this policy denies every connection.
		w.enforceAlone(authorize("public", policy.Allow, onlyPath("/public")))
		expect("/public", "mtls client", "plain")
		expect("/", "403", "403")
		l.Wait()
	})
}

// enforceAlone restarts the agent of web, gives its proxy a policy, and then stops the agent. Listeners follow a
// policy a moment after its filters, so it also waits for the chains whose names have these suffixes.
func (w *podPair) enforceAlone(edit func(*policy.Set), chains ...string) {
	p := w.web
	p.stop()
	p.start(w.table)
	p.expect("the streams of all filters", "true", func() string {
		gauges := p.admin("/stats?filter=extension_config_discovery.*connected_state")
		return fmt.Sprint(len(p.Proxies()) == 1 && strings.Contains(gauges, ": 1") && !strings.Contains(gauges, ": 0"))
	})
	p.enforce(policy.PeerModes{Mode: policy.Permissive}, edit)
	for _, suffix := range chains {
		p.expect("a chain "+suffix, "true", func() string {
			return fmt.Sprint(strings.Contains(p.admin("/config_dump?resource=dynamic_listeners"), suffix+`"`))
		})
	}
	p.expect("the proxy's acknowledgment", "true", func() string {
		all := p.Proxies()
		state, _ := p.policies.State()
		return fmt.Sprint(len(all) == 1 && all[0].Synced && state.Taken == p.enforced &&
			strings.HasSuffix(p.admin("/stats?filter=total_listeners_warming"), ": 0\n"))
	})
	p.stop()
}

// A database may serve its metrics on the port of its own protocol, whose clients keep idle connections in a pool.
func TestAPortWithTwoProtocolsKeepsItsLateClients(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		l := w.web.listenOn(lenientPort)
		go func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				go func() {
					defer c.Close()
					answers := map[string]string{"ping": "PONG\n", "": "HTTP/1.1 204 No Content\r\n\r\n"}
					for lines := bufio.NewScanner(c); lines.Scan(); {
						io.WriteString(c, answers[lines.Text()])
					}
				}()
			}
		}()
		put(w.table, service("web", 1, port(83, mesh.Unknown, web(lenientPort, true))))
		w.startCaptured()
		dial := func() net.Conn { return pkitest.Must(w.client.dial(captured, "10.96.0.1:83")) }
		lateIsHTTP := func() string {
			return fmt.Sprint(strings.Contains(w.web.admin("/config_dump?resource=dynamic_listeners"), "'chancery-late'"))
		}
		w.client.get(captured, "http://10.96.0.1:83/")
		w.web.expect("late connections count as HTTP", "true", lateIsHTTP)

		pooled := dial()
		defer pooled.Close()
		io.WriteString(pooled, "ping\n")
		w.web.expect("late connections count as HTTP", "false", lateIsHTTP)
		w.enforceAlone(func(*policy.Set) {}) // the agent restarts
		late := late{t: t}
		late.expect("a late client", dial(), "PONG", func(conn net.Conn) string {
			io.WriteString(conn, "ping\n")
			return readLine(conn)
		})
		late.Wait()
	})
}
