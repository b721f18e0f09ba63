package ads_test

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/test/process"
)

// workload is a client's behavior, with the result that it has without proxies.
type workload struct {
	name, want string
	run        func(c caller) string
	// limited is another result that it may have with proxies, because limits.md says so.
	limited string
}

var busyWorkloads = []workload{
	{name: "gRPC: paused streams", want: "ping, ping, in order", run: func(c caller) string {
		reader := c.channel(grpcPort)
		var feed rpc
		c.awaitStall(func() {
			for range sized(6, 40) {
				feed = reader.open(c.ctx, "feed")
			}
		})
		return joined(reader.open(c.ctx, "echo").ping(), c.channel(grpcPort).open(c.ctx, "echo").ping(),
			inOrder(block, feed.receive))
	}},
	{name: "gRPC: paused uploads", want: "ping, ping", run: func(c caller) string {
		writer := c.channel(grpcPort)
		c.awaitStall(func() {
			for range sized(6, 40) {
				go c.feed(block, writer.open(c.ctx, "stall").send)
			}
		})
		return joined(writer.open(c.ctx, "echo").ping(), c.channel(grpcPort).open(c.ctx, "echo").ping())
	}},
	{name: "gRPC: a frozen reader of small messages", want: "in order", run: func(c caller) string {
		reader := c.channel(grpcPort, grpc.WithInitialWindowSize(1<<30), grpc.WithInitialConnWindowSize(1<<30))
		reader.open(c.ctx, "echo").ping()
		var ticks rpc
		reader.frozen.Lock()
		c.awaitStall(func() { ticks = reader.open(c.ctx, "ticks") })
		reader.frozen.Unlock()
		return inOrder(smallBlock, ticks.receive)
	}},
	{name: "gRPC: thousands of streams, canceled at once", want: "ping, ping, ping", run: func(c caller) string {
		ch := c.channel(grpcPort)
		watch := ch.open(c.ctx, "echo")
		ctx, cancel := context.WithCancel(c.ctx)
		opened := together(sized(2000, 5000), func() string { return ch.open(ctx, "echo").ping() })
		cancel()
		return joined(opened, watch.ping(), together(10, func() string { return ch.open(c.ctx, "echo").ping() }))
	}},
	{name: "gRPC: a server that allows few streams", want: "OK", run: func(c caller) string {
		ch := c.channel(narrowPort)
		return together(300, func() string {
			r := ch.open(c.ctx, "work")
			r.closeSend()
			return r.next()
		})
	}},
	{name: "gRPC: short deadlines", want: "ping, DeadlineExceeded, ping, ping", run: func(c caller) string {
		ch := c.channel(grpcPort)
		watch := c.channel(grpcPort).open(c.ctx, "echo")
		before := watch.ping()
		ended := together(100, func() (got string) {
			for range 15 {
				ctx, cancel := context.WithTimeout(c.ctx, 100*time.Millisecond)
				got = ch.open(ctx, "stall").next()
				if cancel(); got != "DeadlineExceeded" {
					break
				}
			}
			return got
		})
		return joined(before, ended, watch.ping(), ch.open(c.ctx, "echo").ping())
	}},
	{name: "gRPC: half-closes", want: "ping, bye, OK, FailedPrecondition", run: func(c caller) string {
		ch := c.channel(grpcPort)
		echo := ch.open(c.ctx, "echo")
		echo.send([]byte("ping"))
		echo.closeSend()
		refused := ch.open(c.ctx, "refuse")
		c.feed(block, refused.send)
		return joined(echo.next(), echo.next(), echo.next(), refused.next())
	}},
	{name: "gRPC: large metadata", want: "OK, 200000", run: func(c caller) string {
		ctx := metadata.AppendToOutgoingContext(c.ctx, "large", strings.Repeat("~", 200_000))
		r := c.channel(grpcPort).open(ctx, "metadata")
		return joined(r.next(), fmt.Sprint(len(strings.Join(r.stream.(grpc.ClientStream).Trailer()["large"], ""))))
	}},

	{name: "HTTP/1.1: paused responses", want: "answer, in order", run: func(c caller) string {
		var feed io.Reader
		c.awaitStall(func() {
			for range sized(2, 40) {
				feed = bodyAt(c.dial(http1Port), "/feed")
			}
		})
		return joined(lineOf(bodyAt(c.dial(http1Port), "/")), blocksOf(feed))
	}},
	{name: "HTTP/1.1: many open responses", want: "started", run: func(c caller) string {
		return together(20, func() (got string) {
			for range sized(5, 60) {
				got = lineOf(bodyAt(c.dial(http1Port), "/watch"))
			}
			return got
		})
	}},
	{name: "HTTP/1.1: short deadlines", want: "answer, closed, answer", run: func(c caller) string {
		kept := c.dial(http1Port)
		return joined(lineOf(bodyAt(kept, "/")), together(sized(50, 600), func() string {
			conn := c.dial(http1Port)
			defer conn.Close()
			conn.SetDeadline(time.Now().Add(100 * time.Millisecond))
			return lineOf(bodyAt(conn, "/stall"))
		}), lineOf(bodyAt(kept, "/")))
	}},
	{name: "HTTP/1.1: pipelining", want: "answer", run: func(c caller) (got string) {
		conn := c.dial(http1Port)
		io.WriteString(conn, strings.Repeat(head("GET /"), 100))
		in := bufio.NewReader(conn)
		for range 100 {
			got = lineOf(responseBody(in))
		}
		return got
	}},
	{name: "HTTP/1.1: half-close", want: "answer", limited: "closed", run: func(c caller) string {
		conn := c.dial(http1Port)
		io.WriteString(conn, head("GET /"))
		conn.CloseWrite()
		return lineOf(responseBody(bufio.NewReader(conn)))
	}},

	{name: "WebSocket: a paused reader", want: "ping, in order", run: func(c caller) string {
		feed, _ := c.socket()
		c.awaitStall(func() { io.WriteString(feed, "feed\n") })
		other, _ := c.socket()
		return joined(ping(other), blocksOf(feed))
	}},
	{name: "WebSocket: half-close", want: "ping, bye", limited: "ping, closed", run: func(c caller) string {
		socket, conn := c.socket()
		before := ping(socket)
		conn.CloseWrite()
		return joined(before, lineOf(socket))
	}},

	{name: "TCP: a paused reader", want: "ping, in order", run: func(c caller) string {
		feed := c.dial(tcpPort)
		c.awaitStall(func() { io.WriteString(feed, "feed\n") })
		return joined(ping(c.dial(tcpPort)), blocksOf(feed))
	}},
	{name: "TCP: many connections", want: "ping", run: func(c caller) string {
		return together(20, func() (got string) {
			for range sized(5, 60) {
				got = ping(c.dial(tcpPort))
			}
			return got
		})
	}},
	{name: "TCP: the client closes its side", want: "ping, bye, closed", run: func(c caller) string {
		conn := c.dial(tcpPort)
		io.WriteString(conn, "ping\n")
		conn.CloseWrite()
		return joined(lineOf(conn), lineOf(conn), lineOf(conn))
	}},
	{name: "TCP: the server closes its side", want: "closed, last", run: func(c caller) string {
		conn := c.dial(tcpPort)
		io.WriteString(conn, "finish\n")
		end := lineOf(conn)
		io.WriteString(conn, "last\n")
		select {
		case last := <-c.last:
			return joined(end, last)
		case <-c.ctx.Done():
			return end
		}
	}},
}

// silence outlasts protocol detection and the proxy's idle connections to its application. In a full run, it also
// outlasts Envoy's default timeouts for a request and for an idle stream.
func silence() time.Duration { return sized(2500*time.Millisecond, 310*time.Second) }

func (c caller) lateRequest(port int, wait time.Duration) string {
	conn := c.dial(port)
	time.Sleep(wait)
	return lineOf(bodyAt(conn, "/"))
}

func pingAround(ping func() string) string {
	before := ping()
	time.Sleep(silence())
	return joined(before, ping())
}

var silentWorkloads = []workload{
	{name: "gRPC: a silent stream", want: "ping, ping", run: func(c caller) string {
		return pingAround(c.channel(grpcPort).open(c.ctx, "echo").ping)
	}},
	{name: "HTTP/1.1: a late first request", want: "answer", run: func(c caller) string {
		return c.lateRequest(http1Port, silence())
	}},
	{name: "HTTP/1.1: a late first request on an undeclared port", want: "answer", run: func(c caller) string {
		c.lateRequest(undeclaredPort, 0)
		// The proxy learns from that answer that the port has HTTP.
		for c.lateRequest(undeclaredPort, 1500*time.Millisecond) != "answer" && c.ctx.Err() == nil {
		}
		return c.lateRequest(undeclaredPort, silence())
	}},
	{name: "HTTP/1.1: a late response", want: "answer", run: func(c caller) string {
		return lineOf(bodyAt(c.dial(http1Port), "/?pause="+silence().String()))
	}},
	{name: "HTTP/1.1: an idle connection", want: "answer, answer", run: func(c caller) string {
		conn := c.dial(http1Port)
		return pingAround(func() string { return lineOf(bodyAt(conn, "/")) })
	}},
	{name: "WebSocket: silence", want: "ping, ping", run: func(c caller) string {
		socket, _ := c.socket()
		return pingAround(func() string { return ping(socket) })
	}},
	{name: "TCP: late first bytes, and silence", want: "ping, ping", run: func(c caller) string {
		conn := c.dial(tcpPort)
		time.Sleep(min(silence(), 20*time.Second))
		return pingAround(func() string { return ping(conn) })
	}},
}

// startForWorkloads starts both proxies, and returns the host that leads through them to the servers' ports.
func (w *podPair) startForWorkloads(capture bool) (host string) {
	const shift = 100 // from an application's port to its explicit listener
	d := service("web", 1)
	var client, server ads.Proxy
	for number, protocol := range map[uint16]mesh.Protocol{
		grpcPort: mesh.HTTP2, narrowPort: mesh.HTTP2, http1Port: mesh.HTTP, undeclaredPort: mesh.Unknown, tcpPort: mesh.TCP,
	} {
		at := number
		if !capture {
			at += shift
		}
		d.Ports = append(d.Ports, port(number, protocol, web(at, true)))
		server.Inbound = append(server.Inbound, ads.Inbound{
			Listen: netip.AddrPortFrom(netip.IPv4Unspecified(), at), Port: number, Protocol: protocol,
		})
		client.Outbound = append(client.Outbound, ads.Outbound{
			Listen: netip.MustParseAddrPort(fmt.Sprint("127.0.0.1:", number)), Destination: d.Name, Port: number,
		})
	}
	put(w.table, d)
	if capture {
		w.startCaptured()
		return "10.96.0.1"
	}
	w.web.startEnvoy(server)
	w.client.startEnvoy(client)
	w.web.awaitReady()
	w.client.awaitReady()
	return "127.0.0.1"
}

func TestWorkloadsBehaveAsWithoutProxies(t *testing.T) {
	t.Parallel()
	for _, form := range sized([]string{"captured"}, []string{"captured", "explicit"}) {
		t.Run(form, func(t *testing.T) {
			t.Parallel()
			compareWorkloads(t, newPodPair(t), form == "captured")
		})
	}
}

func compareWorkloads(t *testing.T, w *podPair, capture bool) {
	servers := serveWorkloads(w.web)
	host := w.startForWorkloads(capture)
	run := func(x workload, limit time.Duration, from *pod, host string) string {
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		defer cancel()
		return x.run(caller{servers, ctx, func(port int) (net.Conn, error) {
			return from.dial(captured, fmt.Sprint(host, ":", port))
		}})
	}
	compare := func(x workload, direct, proxied string) {
		if direct != x.want || (proxied != direct && proxied != cmp.Or(x.limited, direct)) {
			t.Errorf("%s: %q without proxies, and %q with them; want %q", x.name, direct, proxied, x.want)
		}
	}
	var wg sync.WaitGroup
	for _, x := range silentWorkloads { // the busy ones must not end them either
		limit := process.Timeout + 2*silence()
		direct := make(chan string)
		go func() { direct <- run(x, limit, w.web, "127.0.0.1") }() // loopback is not captured
		wg.Go(func() {
			proxied := run(x, limit, w.client, host)
			compare(x, <-direct, proxied)
		})
	}
	for _, x := range busyWorkloads {
		compare(x, run(x, process.Timeout, w.web, "127.0.0.1"), run(x, process.Timeout, w.client, host))
	}
	wg.Wait()
}
