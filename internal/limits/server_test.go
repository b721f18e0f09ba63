package limits

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"
)

// serve serves one streaming method, and returns a function that opens a connection to it.
func serve(t *testing.T, c Config, m Method, handle func(grpc.ServerStream) error) (*Server, func() *connection) {
	c.Credentials = insecure.NewCredentials()
	c.Method = func(string) Method { return m }
	s := NewServer(c)
	l := bufconn.Listen(64 << 10)
	s.RegisterService(&grpc.ServiceDesc{ServiceName: "t", Streams: []grpc.StreamDesc{{
		StreamName: "M", ClientStreams: true, ServerStreams: true,
		Handler: func(_ any, stream grpc.ServerStream) error { return handle(stream) },
	}}}, nil)
	go s.Serve(l)
	t.Cleanup(s.Stop)
	return s, func() *connection {
		conn, err := grpc.NewClient("passthrough:t", grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithStaticStreamWindowSize(window), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(32<<20)),
			grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		return &connection{t, conn}
	}
}

type connection struct {
	t *testing.T
	*grpc.ClientConn
}

// send opens a call with a request, and returns a function that waits for a response.
func (c *connection) send(m proto.Message) func() error {
	stream, err := c.NewStream(c.t.Context(), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/t/M")
	if err != nil {
		return func() error { return err }
	}
	_ = stream.SendMsg(m) // RecvMsg has the error
	return func() error { return stream.RecvMsg(new(deltaRequest)) }
}

func answer(stream grpc.ServerStream) error {
	if err := stream.RecvMsg(new(deltaRequest)); err != nil {
		return err
	}
	return stream.SendMsg(new(deltaRequest))
}

func hang(stream grpc.ServerStream) error {
	<-stream.Context().Done()
	return nil
}

func sized(n int) *deltaRequest { return &deltaRequest{TypeUrl: strings.Repeat("x", n)} }

func wantStatus(t *testing.T, err error, code codes.Code, text string) {
	t.Helper()
	if s := status.Convert(err); s.Code() != code || !strings.Contains(s.Message(), text) {
		t.Errorf("got %v; want %v with %q", err, code, text)
	}
}

// usedOf takes the lock, because a timer can change the pool after synctest.Wait.
func usedOf(p *pool) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.used
}

func wantEmpty(t *testing.T, s *Server) {
	t.Helper()
	synctest.Wait()
	wire := usedOf(s.wire)
	decoded := usedOf(s.decoded)
	held := usedOf(s.held) + usedOf(s.unsent)
	if wire+decoded+held+len(s.calls) != 0 {
		t.Errorf("left over: %d, %d and %d bytes; calls %v", wire, decoded, held, s.calls)
	}
}

func TestLengthIsCheckedBeforeReading(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, dial := serve(t, Config{Budget: 32 << 20}, Method{Message: 1 << 20}, answer)
		c := dial()
		wantStatus(t, c.send(sized(2<<20))(), codes.ResourceExhausted, "vs. 1048576")
		dense := &deltaRequest{Node: &corev3.Node{Extensions: make([]*corev3.Extension, 100_000)}}
		wantStatus(t, c.send(dense)(), codes.ResourceExhausted, "too many elements")
		wantStatus(t, c.send(sized(1<<20-10))(), codes.OK, "")
		wantEmpty(t, s)
	})
}

func TestLargeMessagesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, dial := serve(t, Config{Budget: 32 << 20}, Method{Message: 8 << 20}, answer)
		largest := reconnect(120_000)
		if n := proto.Size(largest); n < 7<<20 {
			t.Fatalf("the request has only %d bytes", n)
		}
		c := dial()
		for _, wait := range []func() error{c.send(largest), c.send(largest), c.send(sized(5 << 20))} {
			wantStatus(t, wait(), codes.OK, "")
		}
		wantEmpty(t, s)
	})
}

// A proxy that starts opens thousands of streams at once, each with a large node.
func TestABurstIsSlowedDownButServed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, dial := serve(t, Config{Budget: 32 << 20, Held: 1 << 20}, Method{Message: 1 << 20},
			func(stream grpc.ServerStream) error {
				time.Sleep(pauseTime / 2)
				return answer(stream)
			})
		c := dial()
		start := time.Now()
		waits := []func() error(nil)
		for range 300 {
			waits = append(waits, c.send(sized(15<<10)))
			synctest.Wait()
		}
		for _, wait := range waits {
			wantStatus(t, wait(), codes.OK, "")
		}
		if time.Since(start) < pauseTime {
			t.Error("all requests were buffered at once")
		}
		wantEmpty(t, s)
	})
}

func TestAConnectionThatHoldsTooMuchGivesWay(t *testing.T) {
	for name, handle := range map[string]func(grpc.ServerStream) error{
		"unread requests": hang,
		"waiting responses": func(stream grpc.ServerStream) error {
			_ = stream.RecvMsg(new(deltaRequest))
			return stream.SendMsg(sized(400 << 10))
		},
		"subscriptions": func(stream grpc.ServerStream) error {
			_ = stream.RecvMsg(new(deltaRequest))
			Keep(stream.Context(), 100<<10)
			return hang(stream)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, dial := serve(t, Config{Budget: 32 << 20, Held: 1 << 20}, Method{Message: 1 << 20}, handle)
				c := dial()
				ended := make(chan error, 60)
				var waits []func() error
				for range 60 {
					waits = append(waits, c.send(sized(50<<10)))
					synctest.Wait()
					if held := usedOf(s.held); held > floor+s.held.size+maxWaiting {
						t.Fatalf("the connection holds %d bytes", held)
					}
				}
				time.Sleep(3 * pauseTime)
				for _, wait := range waits {
					go func() {
						if err := wait(); err != nil {
							ended <- err
						}
					}()
				}
				wantStatus(t, <-ended, codes.ResourceExhausted, "hold too much memory")
				c.Close()
				time.Sleep(time.Minute) // a paused connection notices late
				wantEmpty(t, s)
			})
		})
	}
}

func TestLimitsOnCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := Method{Message: 100, Calls: 3, Slots: NewSlots(2, "tests"), Timeout: time.Minute}
		s, dial := serve(t, Config{Budget: 1 << 20}, m, hang)
		send := func(c *connection) func() error {
			defer time.Sleep(time.Millisecond)
			return c.send(sized(0))
		}
		idle := dial()
		first := send(idle)
		second := send(idle)
		wantStatus(t, send(idle)(), codes.ResourceExhausted, "2 tests are in progress")
		other := send(dial())
		wantStatus(t, first(), codes.ResourceExhausted, "2 tests are in progress")
		wantStatus(t, second(), codes.DeadlineExceeded, "within 1m")
		wantStatus(t, other(), codes.DeadlineExceeded, "within 1m")
		wantEmpty(t, s)

		_, dial = serve(t, Config{Budget: 1 << 20}, Method{Calls: 1}, hang)
		send(dial())
		wantStatus(t, send(dial())(), codes.ResourceExhausted, "already has 1 open calls of this method")
	})
}

func TestUnaryInterceptorsRunBeforeReading(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewServer(Config{Budget: 1 << 20, Method: func(string) Method { return Method{Message: 10} }},
			grpc.UnaryInterceptor(func(context.Context, any, *grpc.UnaryServerInfo, grpc.UnaryHandler) (any, error) {
				return nil, status.Error(codes.Unauthenticated, "first")
			}))
		s.RegisterService(&grpc.ServiceDesc{ServiceName: "t", Methods: []grpc.MethodDesc{{MethodName: "M"}}}, nil)
		l := bufconn.Listen(1 << 10)
		go s.Serve(l)
		defer s.Stop()
		conn, _ := grpc.NewClient("passthrough:t", grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }))
		defer conn.Close()
		wantStatus(t, conn.Invoke(t.Context(), "/t/M", sized(100), new(discoveryv3.Resource)), codes.Unauthenticated, "first")
	})
}

func TestIdleConnectionsAndStalledBodiesGiveWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := bufconn.Listen(1 << 10)
		s := &http.Server{Handler: NewBodies(2*floor, 8*floor).Handler(http.HandlerFunc(
			func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, io.LimitReader(r.Body, 2)) }))}
		go s.Serve(Listener(l, 2))
		defer s.Close()
		dial := func(context.Context, string, string) (net.Conn, error) { return l.Dial() }
		idle, _ := l.Dial()
		time.Sleep(youngTime)
		stalled, _ := l.Dial()
		_, _ = io.WriteString(stalled, "POST / HTTP/1.1\r\nHost: t\r\nContent-Length: 2000000\r\n\r\n{")
		synctest.Wait()
		client := &http.Client{Transport: &http.Transport{DialContext: dial}}
		defer client.CloseIdleConnections()
		resp, err := client.Post("http://t", "", strings.NewReader("{}"+strings.Repeat(" ", floor)))
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if text, _ := io.ReadAll(resp.Body); string(text) != "{}" {
			t.Errorf("got %s %s", resp.Status, text)
		}
		if _, err := idle.Read(make([]byte, 1)); err == nil {
			t.Error("the idle connection is still open")
		}
		time.Sleep(time.Second) // net/http lingers before it closes a connection with unread data
	})
}
