package world

import (
	"context"
	"net"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/internal/clock"
)

const (
	// Audience is the audience of the workloads' JWT-SVIDs.
	Audience = "peers"

	// reconnectInterval is how long a workload waits before it calls its agent again.
	reconnectInterval = time.Second
)

// Workload is a client of the Workload API. Like a real program, it keeps what it was last given. Its clock is right.
type Workload struct {
	Agent *Agent
	Path  string // of the SPIFFE ID that it expects
	UID   uint32

	// Exit ends the workload.
	Exit func()

	x509 atomic.Pointer[X509View]
	keys atomic.Pointer[JWTKeys]

	acknowledges atomic.Bool
	polled       atomic.Bool
	thawed       atomic.Pointer[chan struct{}] // nil unless it is frozen

	mu     sync.Mutex
	client workload.SpiffeWorkloadAPIClient // nil while it is not connected
}

// NewWorkload starts a workload that calls the agent as a user.
func (a *Agent) NewWorkload(path string, uid uint32) *Workload {
	w := &Workload{Agent: a, Path: path, UID: uid}
	a.Workloads = append(a.Workloads, w)
	w.Exit = a.world.Background(func(ctx context.Context) error {
		for ok := true; ok; ok = clock.Sleep(ctx, reconnectInterval) {
			if err := w.connect(ctx); err != nil {
				return err
			}
		}
		return nil
	})
	return w
}

// String returns the agent's name and the path of the workload's SPIFFE ID.
func (w *Workload) String() string { return w.Agent.Name + w.Path }

// X509 returns the workload's latest X.509-SVID, roots and CRLs, or nil.
func (w *Workload) X509() *X509View { return w.x509.Load() }

// JWTKeys returns the workload's latest JWT bundles, or nil.
func (w *Workload) JWTKeys() *JWTKeys { return w.keys.Load() }

// Restart makes the workload forget what it was given, as a new process would.
func (w *Workload) Restart() {
	w.x509.Store(nil)
	w.keys.Store(nil)
}

// Acknowledge makes the workload acknowledge its X.509-SVIDs, as a writer of files does. Its agent must not run yet.
func (w *Workload) Acknowledge() { w.acknowledges.Store(true) }

// WriteFiles is like Acknowledge, for a writer that reloads no program.
func (w *Workload) WriteFiles() {
	w.acknowledges.Store(true)
	w.polled.Store(true)
}

// Freeze keeps the workload from reconnecting, and from taking an X.509-SVID, roots or CRLs, until thaw is called.
func (w *Workload) Freeze() (thaw func()) {
	thawed := make(chan struct{})
	w.thawed.Store(&thawed)
	return func() {
		w.thawed.Store(nil)
		close(thawed)
	}
}

// Frozen reports whether the workload is frozen.
func (w *Workload) Frozen() bool { return w.thawed.Load() != nil }

// FetchJWT asks the agent for a JWT-SVID.
func (w *Workload) FetchJWT(ctx context.Context) (string, error) {
	w.mu.Lock()
	client := w.client
	w.mu.Unlock()
	if client == nil {
		return "", net.ErrClosed
	}
	resp, err := client.FetchJWTSVID(withHeader(ctx), &workload.JWTSVIDRequest{Audience: []string{Audience}})
	if err != nil {
		return "", err
	}
	return resp.GetSvids()[0].GetSvid(), nil
}

// ValidateJWT asks the agent whether a JWT-SVID is valid.
func (w *Workload) ValidateJWT(ctx context.Context, token string) error {
	w.mu.Lock()
	client := w.client
	w.mu.Unlock()
	if client == nil {
		return net.ErrClosed
	}
	_, err := client.ValidateJWTSVID(withHeader(ctx), &workload.ValidateJWTSVIDRequest{Audience: Audience, Svid: token})
	return err
}

// withHeader also names the workload's verifier, without which a rotation to ML-DSA waits for it.
func withHeader(ctx context.Context) context.Context {
	verifier := "go/" + strings.TrimPrefix(runtime.Version(), "go")
	return metadata.AppendToOutgoingContext(ctx, "workload.spiffe.io", "true", "chancery-verifier", verifier)
}

// connect follows the agent's streams for as long as one connection lasts. Only a malformed response is an error.
func (w *Workload) connect(ctx context.Context) error {
	if w.Frozen() {
		return nil
	}
	raw, err := w.Agent.dial(ctx, "unix", w.Agent.Socket(), w.UID)
	if err != nil {
		return nil
	}
	defer raw.Close()
	conn, err := grpc.NewClient("passthrough:///agent", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return raw, nil }))
	if err != nil {
		return err
	}
	defer conn.Close()
	client := workload.NewSpiffeWorkloadAPIClient(conn)
	w.use(client)
	defer w.use(nil)

	ctx, cancel := context.WithCancel(withHeader(ctx))
	defer cancel()
	if w.acknowledges.Load() {
		ctx = metadata.AppendToOutgoingContext(ctx, delivery.Header, "true")
	}
	if w.polled.Load() {
		ctx = delivery.WithDirectory(ctx, delivery.Directory{Path: "/run/tls", ID: "1:1"})
	}
	take := func(r *workload.X509SVIDResponse) (*X509View, error) { return w.takeX509(ctx, conn, r) }
	failed := make(chan error, 2)
	go func() { failed <- follow(ctx, client.FetchX509SVID, take, &w.x509) }()
	go func() { failed <- follow(ctx, client.FetchJWTBundles, parseJWTKeys, &w.keys) }()
	select {
	case <-raw.(*link).closed:
		return nil
	case err := <-failed:
		return err
	}
}

// takeX509 waits while the workload is frozen, and returns what it holds afterwards.
func (w *Workload) takeX509(
	ctx context.Context, conn *grpc.ClientConn, r *workload.X509SVIDResponse,
) (*X509View, error) {
	if thawed := w.thawed.Load(); thawed != nil {
		select {
		case <-*thawed:
		case <-ctx.Done():
			return w.X509(), nil
		}
	}
	if w.acknowledges.Load() {
		request := &delivery.AcknowledgeRequest{Receipt: delivery.DetailsOf(r).GetReceipt()}
		if w.polled.Load() {
			request.Unconfirmed = "its writer reloads no program"
		}
		delivery.NewDeliveryClient(conn).Acknowledge(ctx, request) // fails if a newer response or stream follows
	}
	return w.parseX509(r)
}

func (w *Workload) parseX509(r *workload.X509SVIDResponse) (*X509View, error) {
	v, err := parseX509(r)
	if err != nil {
		return nil, err
	}
	v.LeafSince = time.Now()
	v.Received = time.Now()
	if last := w.X509(); last != nil && last.Leaf().Equal(v.Leaf()) {
		v.LeafSince = last.LeafSince
	}
	return v, nil
}

func (w *Workload) use(client workload.SpiffeWorkloadAPIClient) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.client = client
}

// follow stores each response of a stream, which it opens again after a refusal, until ctx is canceled.
func follow[Request, Response, View any](ctx context.Context,
	open func(context.Context, *Request, ...grpc.CallOption) (grpc.ServerStreamingClient[Response], error),
	parse func(*Response) (*View, error), into *atomic.Pointer[View],
) error {
	for ok := true; ok; ok = clock.Sleep(ctx, 5*reconnectInterval) {
		stream, err := open(ctx, new(Request))
		for err == nil {
			var response *Response
			if response, err = stream.Recv(); err != nil {
				break
			}
			view, malformed := parse(response)
			if malformed != nil {
				return malformed
			}
			into.Store(view)
		}
	}
	return nil
}
