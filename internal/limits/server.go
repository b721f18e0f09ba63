package limits

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"

	"github.com/chancery-project/chancery/internal/collect"
)

const (
	// window is the flow-control window of a connection and of each call. It is static, because gRPC's dynamic window
	// grows to 16 MiB and sends a ping with nearly every message.
	window = 64 << 10
	// freeHeaders is the size of a call's headers that does not count against the budget. It has room for a token.
	freeHeaders = 8 << 10
	// headerBytes is the cost of a header beyond its text.
	headerBytes = 96
	// callBytes is what an open call counts for. On a server without Config.Calls, it counts only until its request
	// has arrived.
	callBytes = 8 << 10
)

// Config configures a Server.
type Config struct {
	// Method returns the limits of a method, given as /SERVICE/METHOD. It is called once for each. Required.
	Method func(name string) Method
	// Credentials secure the connections. If they are nil, options must set them, and only the number of streams and
	// connections bounds what is not a message in flight.
	Credentials credentials.TransportCredentials
	// Calls limits the open calls of each caller, and makes them count against the budget. Zero means no limit.
	Calls int
	// Budget is the number of bytes for decoded messages in flight. Messages that are being read get half as much. Held
	// is the number of bytes for what connections hold besides, except for responses. It defaults to half of Budget.
	Budget, Held int
	Logger       *slog.Logger // nil: nothing is logged
}

// Identified is the result of a handshake that names its caller. Any other caller is known by its remote host.
type Identified interface {
	credentials.AuthInfo
	Caller() Caller
}

// Caller is the unit among which a Server shares its memory.
type Caller struct {
	Name string
	// Unlimited exempts it from the limits on the number of calls.
	Unlimited bool
}

// Method holds the limits of a gRPC method.
type Method struct {
	// Message is the size of the largest request. Decoded, it may take four times as much.
	Message int
	// Calls limits the open calls of each caller. Zero means no limit.
	Calls int
	// Slots are taken by each call. They are for methods that anybody can call.
	Slots *Slots
	// Timeout limits the duration of a call. Zero means no limit.
	Timeout time.Duration
	// Broadcast exempts responses from the budget. It is for large ones that many authenticated callers get at once.
	Broadcast bool
}

// Slots limit the concurrent calls of methods or handlers. When all are taken, a new call ends one of the host that has
// the most, on the connection that has the most.
type Slots struct {
	pool *pool
	full error
}

// NewSlots returns n slots. calls names their calls in errors, such as "enrollments".
func NewSlots(n int, calls string) *Slots {
	return &Slots{newPool(n), status.Errorf(codes.ResourceExhausted, "%d %s are in progress; try again later", n, calls)}
}

// Server is a gRPC server that bounds each request before it decodes it. Unary interceptors run before the request is
// read, so that they can authenticate first, and get nil in its place. Stream interceptors must be added with
// grpc.ChainStreamInterceptor. Compressed requests are refused.
type Server struct {
	*grpc.Server
	config              Config
	methods             map[string]*Method // written only before Serve
	wire, decoded, held *pool              // for messages being read, decoded ones, and all else
	unsent              *pool              // for responses that are not written yet
	building            chan struct{}      // a semaphore of maxBuilding

	mu    sync.Mutex // guards calls
	calls map[callKey]int
}

// callKey counts a caller's calls of a method, or of all methods.
type callKey struct {
	caller string
	method *Method
}

// NewServer returns a server without services.
func NewServer(c Config, options ...grpc.ServerOption) *Server {
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	s := &Server{
		config: c, methods: map[string]*Method{}, calls: map[callKey]int{},
		wire: newPool(c.Budget / 2), decoded: newPool(c.Budget), held: newPool(cmp.Or(c.Held, c.Budget/2)),
		unsent: newPool(maxUnsent), building: make(chan struct{}, maxBuilding),
	}
	own := []grpc.ServerOption{
		grpc.ChainStreamInterceptor(s.interceptStream), grpc.InTapHandle(s.tap), grpc.ForceServerCodecV2(NewCodec()),
		grpc.StaticStreamWindowSize(window), grpc.StaticConnWindowSize(window),
		grpc.MaxRecvMsgSize(c.Budget / expansion), // applies only to a transport that call.receive cannot read
	}
	if c.Credentials != nil {
		own = append(own, grpc.Creds(meteredCredentials{c.Credentials, s}), grpc.ReadBufferSize(0))
	}
	s.Server = grpc.NewServer(append(own, options...)...)
	return s
}

// RegisterService registers a service, and looks up the limits of its methods. It wraps the unary handlers, so that
// their requests are read within those limits. It implements grpc.ServiceRegistrar.
func (s *Server) RegisterService(desc *grpc.ServiceDesc, impl any) {
	limitsOf := func(method string) string {
		name := "/" + desc.ServiceName + "/" + method
		s.methods[name] = new(s.config.Method(name))
		return name
	}
	bounded := *desc
	bounded.Methods = nil
	for _, m := range desc.Methods {
		m.Handler = s.unary(limitsOf(m.MethodName), m.Handler)
		bounded.Methods = append(bounded.Methods, m)
	}
	for _, m := range desc.Streams {
		limitsOf(m.StreamName)
	}
	s.Server.RegisterService(&bounded, impl)
}

// callerOf returns the caller that a handshake has named, or else the remote host.
func callerOf(remote net.Addr, info credentials.AuthInfo) (c Caller) {
	if identified, ok := info.(Identified); ok {
		c = identified.Caller()
	}
	if c.Name == "" && remote != nil {
		c.Name = Host(remote.String())
	}
	return c
}

// tap opens the account of a call. gRPC calls it right after it has read the headers.
func (s *Server) tap(ctx context.Context, info *tap.Info) (context.Context, error) {
	c := &call{server: s, method: s.methods[info.FullMethodName]}
	p, _ := peer.FromContext(ctx)
	if c.method == nil || p == nil { // gRPC refuses an unknown method without reading its request
		return ctx, nil
	}
	if addr, metered := p.Addr.(meteredAddr); metered {
		c.conn = addr.conn
		c.caller = addr.conn.caller
		headers := 0
		for name, values := range info.Header {
			for _, v := range values {
				headers += headerBytes + len(name) + len(v)
			}
		}
		fixed := max(0, headers-freeHeaders)
		if s.config.Calls > 0 && !c.caller.Unlimited {
			fixed += callBytes
		}
		c.conn.open(&c.account, fixed)
	} else {
		c.caller = callerOf(p.Addr, p.AuthInfo)
	}
	c.owner = owner{c.caller.Name, p}
	return context.WithValue(ctx, callContextKey{}, c), nil
}

// count adds n, which is 1 or -1, to a caller's open calls. It fails if that would exceed a limit.
func (s *Server) count(c *call, n int) error {
	if c.caller.Unlimited || (s.config.Calls == 0 && c.method.Calls == 0) {
		return nil
	}
	all := callKey{caller: c.caller.Name}
	same := callKey{c.caller.Name, c.method}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.config.Calls > 0 && s.calls[all]+n > s.config.Calls:
		return status.Errorf(codes.ResourceExhausted, "%s already has %d open calls", all.caller, s.config.Calls)
	case c.method.Calls > 0 && s.calls[same]+n > c.method.Calls:
		return status.Errorf(codes.ResourceExhausted, "%s already has %d open calls of this method", all.caller,
			c.method.Calls)
	}
	for _, key := range []callKey{all, same} {
		collect.AddCount(s.calls, key, n)
	}
	return nil
}

// unary wraps a generated handler. It runs the interceptors first, and only then lets the handler read the request.
func (s *Server) unary(name string, handle grpc.MethodHandler) grpc.MethodHandler {
	return func(srv any, ctx context.Context, decode func(any) error, intercept grpc.UnaryServerInterceptor) (any, error) {
		c, err := begin(ctx)
		if err != nil {
			return nil, err
		}
		if c != nil {
			defer c.end()
			decode = c.receiveOnly
		}
		next := func(ctx context.Context, _ any) (any, error) {
			response, err := handle(srv, ctx, decode, nil)
			if c != nil && err == nil {
				err = c.sending(response)
			}
			return response, err
		}
		if intercept == nil {
			return next(ctx, nil)
		}
		return intercept(ctx, nil, &grpc.UnaryServerInfo{Server: srv, FullMethod: name}, next)
	}
}

// interceptStream admits a streaming call, and bounds its messages.
func (s *Server) interceptStream(
	srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler,
) error {
	c, err := begin(stream.Context())
	if err != nil {
		return err
	}
	if c != nil {
		defer c.end()
		stream = &boundedStream{stream, c, info.IsClientStream}
	}
	return handle(srv, stream)
}

// boundedStream reads requests through its call, and counts its responses.
type boundedStream struct {
	grpc.ServerStream
	call *call
	many bool // the client may send more than one message
}

func (s *boundedStream) RecvMsg(m any) error {
	if s.many {
		return s.call.receive(m)
	}
	return s.call.receiveOnly(m)
}

func (s *boundedStream) SendMsg(m any) error {
	if err := s.call.sending(m); err != nil {
		return err
	}
	return s.ServerStream.SendMsg(m)
}
