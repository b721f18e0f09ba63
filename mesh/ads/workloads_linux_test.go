package ads_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/websocket"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// This file has the servers and clients of TestWorkloadsBehaveAsWithoutProxies.

// The ports of the servers. The one on narrowPort allows ten streams on a connection, and undeclaredPort has HTTP/1.1.
const grpcPort, narrowPort, http1Port, undeclaredPort, tcpPort = 7020, 7021, 7022, 7023, 7024

// workloadServers are the applications in the pod web.
type workloadServers struct {
	fed  atomic.Int64 // the bytes that feeds have sent
	last chan string  // what a session read after it had closed its own side
}

func serveWorkloads(p *pod) *workloadServers {
	s := &workloadServers{last: make(chan string, 1)}
	for port, streams := range map[int]uint32{grpcPort: 0, narrowPort: 10} {
		g := grpc.NewServer(grpc.UnknownServiceHandler(s.rpc), grpc.MaxConcurrentStreams(streams))
		go g.Serve(p.listen(port))
		p.t.Cleanup(g.Stop)
	}
	h := &http.Server{Handler: s}
	p.t.Cleanup(func() { h.Close() })
	go h.Serve(p.listen(http1Port))
	go h.Serve(p.listen(undeclaredPort))
	l := p.listen(tcpPort)
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go s.session(c)
		}
	}()
	return s
}

// feed sends numbered blocks until that fails.
func (s *workloadServers) feed(size int, send func([]byte) error) {
	for i := uint64(0); ; i++ {
		if send(binary.BigEndian.AppendUint64(make([]byte, size-8, size), i)) != nil {
			return
		}
		s.fed.Add(int64(size))
	}
}

const block, smallBlock = 32 << 10, 40

func (s *workloadServers) feedTo(w io.Writer) {
	s.feed(block, func(b []byte) error { _, err := w.Write(b); return err })
}

func (s *workloadServers) rpc(_ any, stream grpc.ServerStream) error {
	r := rpc{stream}
	switch method, _ := grpc.MethodFromServerStream(stream); method {
	case "/test/feed":
		s.feed(block, r.send)
	case "/test/ticks":
		s.feed(smallBlock, r.send)
	case "/test/stall":
		<-stream.Context().Done()
		return status.FromContextError(stream.Context().Err()).Err()
	case "/test/work":
		time.Sleep(10 * time.Millisecond)
	case "/test/refuse":
		return status.Error(codes.FailedPrecondition, "refused")
	case "/test/metadata":
		in, _ := metadata.FromIncomingContext(stream.Context())
		stream.SetTrailer(metadata.MD{"large": in["large"]})
	default:
		for b, err := r.receive(); err == nil; b, err = r.receive() {
			r.send(b)
		}
		return r.send([]byte("bye"))
	}
	return nil
}

func (s *workloadServers) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case "/feed":
		s.feedTo(w)
	case "/stall":
		<-r.Context().Done()
	case "/watch":
		io.WriteString(w, "started\n")
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	case "/socket":
		websocket.Handler(func(c *websocket.Conn) {
			c.PayloadType = websocket.BinaryFrame
			s.session(c)
		}).ServeHTTP(w, r)
	default:
		pause, _ := time.ParseDuration(r.URL.Query().Get("pause"))
		time.Sleep(pause)
		io.WriteString(w, "answer\n")
	}
}

// session serves a TCP connection or a WebSocket. It echoes lines, unless one is a command.
func (s *workloadServers) session(c net.Conn) {
	defer c.Close()
	in := bufio.NewReader(c)
	for line, err := in.ReadString('\n'); err == nil; line, err = in.ReadString('\n') {
		switch line {
		case "feed\n":
			s.feedTo(c)
		case "finish\n":
			c.(*net.TCPConn).CloseWrite()
			s.last <- lineOf(in)
		default:
			io.WriteString(c, line)
		}
	}
	io.WriteString(c, "bye\n")
}

// rpc is either end of a gRPC stream.
type rpc struct {
	stream interface {
		SendMsg(any) error
		RecvMsg(any) error
	}
}

func (r rpc) send(b []byte) error { return r.stream.SendMsg(wrapperspb.Bytes(b)) }

func (r rpc) receive() ([]byte, error) {
	m := new(wrapperspb.BytesValue)
	err := r.stream.RecvMsg(m)
	return m.Value, err
}

// next returns the next message, or the code of the stream's end.
func (r rpc) next() string {
	b, err := r.receive()
	if err == io.EOF {
		return codes.OK.String()
	} else if err != nil {
		return status.Code(err).String()
	}
	return string(b)
}

func (r rpc) ping() string {
	r.send([]byte("ping"))
	return r.next()
}

// caller makes the calls of one workload. They end with its context.
type caller struct {
	*workloadServers
	ctx     context.Context
	connect func(port int) (net.Conn, error)
}

func (c caller) dial(port int) *net.TCPConn {
	conn := pkitest.Must(c.connect(port))
	context.AfterFunc(c.ctx, func() { conn.Close() })
	return conn.(*net.TCPConn)
}

// channel is a gRPC client that has one connection, and does not replace it. Nothing is read while frozen is locked.
type channel struct {
	*grpc.ClientConn
	frozen sync.Mutex
}

type freezable struct {
	net.Conn
	frozen *sync.Mutex
}

func (f freezable) Read(b []byte) (int, error) {
	n, err := f.Conn.Read(b)
	f.frozen.Lock()
	defer f.frozen.Unlock()
	return n, err
}

func (c caller) channel(port int, options ...grpc.DialOption) *channel {
	ch := new(channel)
	var used atomic.Bool
	dial := func(context.Context, string) (net.Conn, error) {
		if used.Swap(true) {
			return nil, net.ErrClosed
		}
		return freezable{c.dial(port), &ch.frozen}, nil
	}
	ch.ClientConn = pkitest.Must(grpc.NewClient("passthrough:///web", append(options,
		grpc.WithContextDialer(dial), grpc.WithTransportCredentials(insecure.NewCredentials()))...))
	context.AfterFunc(c.ctx, func() { ch.Close() })
	return ch
}

// failed is a stream that could not be opened.
type failed struct{ err error }

func (f failed) SendMsg(any) error { return f.err }
func (f failed) RecvMsg(any) error { return f.err }

func (ch *channel) open(ctx context.Context, method string) rpc {
	stream, err := ch.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/test/"+method)
	if err != nil {
		return rpc{failed{err}}
	}
	return rpc{stream}
}

func (r rpc) closeSend() {
	if s, opened := r.stream.(grpc.ClientStream); opened {
		s.CloseSend()
	}
}

func (c caller) socket() (*websocket.Conn, *net.TCPConn) {
	conn := c.dial(http1Port)
	return pkitest.Must(websocket.NewClient(pkitest.Must(websocket.NewConfig("ws://web/socket", "http://web")), conn)), conn
}

// together runs n calls at once, and counts their results.
func together(n int, call func() string) string {
	var mu sync.Mutex
	var wg sync.WaitGroup
	results := map[string]int{}
	for range n {
		wg.Go(func() {
			got := call()
			mu.Lock()
			defer mu.Unlock()
			results[got]++
		})
	}
	wg.Wait()
	if len(results) == 1 {
		for got := range results {
			return got
		}
	}
	return fmt.Sprint(results)
}

// awaitStall returns once the feeds have started, and have then filled all buffers on their way.
func (c caller) awaitStall(start func()) {
	first := c.fed.Load()
	start()
	for before := first; c.ctx.Err() == nil; time.Sleep(200 * time.Millisecond) {
		now := c.fed.Load()
		if now == before && now != first {
			return
		}
		before = now
	}
}

// inOrder reads the blocks of a feed, up to more than any buffers held.
func inOrder(size int, receive func() ([]byte, error)) string {
	for i := range uint64(min((24<<20)/size, 300_000)) {
		b, err := receive()
		if err != nil || len(b) != size || binary.BigEndian.Uint64(b[size-8:]) != i {
			return fmt.Sprintf("block %d has %d bytes: %v", i, len(b), err)
		}
	}
	return "in order"
}

func blocksOf(r io.Reader) string {
	b := make([]byte, block)
	return inOrder(block, func() ([]byte, error) {
		n, err := io.ReadFull(r, b)
		return b[:n], err
	})
}

// lineOf returns the next line, or "closed".
func lineOf(r io.Reader) string {
	var got []byte
	for b := make([]byte, 1); !bytes.HasSuffix(got, []byte("\n")); got = append(got, b...) {
		if _, err := io.ReadFull(r, b); err != nil {
			return string(got) + "closed"
		}
	}
	return strings.TrimSpace(string(got))
}

func ping(c io.ReadWriter) string {
	io.WriteString(c, "ping\n")
	return lineOf(c)
}

// responseBody reads the head of a response. Without one, the body is empty.
func responseBody(in *bufio.Reader) io.Reader {
	r, err := http.ReadResponse(in, nil)
	if err != nil {
		return new(bytes.Buffer)
	}
	return r.Body
}

func bodyAt(c net.Conn, path string) io.Reader {
	io.WriteString(c, head("GET "+path))
	return responseBody(bufio.NewReader(c))
}

func joined(all ...string) string { return strings.Join(all, ", ") }

// sized returns the size of a workload in a quick run, or in a full one.
func sized[T any](quick, full T) T {
	if process.Full() {
		return full
	}
	return quick
}
