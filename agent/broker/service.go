package broker

import (
	"cmp"
	"context"
	"time"

	brokerpb "github.com/spiffe/go-spiffe/v2/exp/proto/spiffe/broker"
	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/sds/consumers"
)

// checkEvery is how often an open call checks that its process runs and its broker is authorized.
const checkEvery = time.Second

// service is spiffe.broker.API.
type service struct {
	brokerpb.UnimplementedAPIServer
	server *Server
}

// call is a call for one workload.
type call struct {
	api   workload.SpiffeWorkloadAPIServer
	ctx   context.Context
	valid func() error // must be checked before each response
}

// serve runs a call until it returns, its workload is gone, or its broker loses access. run makes the call to the
// Workload API's code, on behalf of the workload that ref names.
func (s service) serve(ctx context.Context, ref *brokerpb.WorkloadReference, run func(call) error) error {
	broker := ctx.Value(callerKey{}).(*caller)
	config := s.server.config
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t, err := s.server.resolve(ctx, broker, ref)
	if err != nil {
		return err
	}
	broker.resolved = true
	own := config.Host.Own()
	if own == nil {
		return refuse(ReasonNotReady, "%v", errNoSVID)
	}
	c := call{valid: func() error { return cmp.Or(t.stopped(), broker.authorized()) }}
	peer := broker.peer
	peer.For = t.name
	peer.PodUID = t.PodUID
	c.api, c.ctx = config.Workloads.OnBehalf(ctx, peer, withoutAgent(t.Views, own.ID))
	ended := make(chan error, 1)
	go func() {
		defer cancel()
		for tick := time.Tick(checkEvery); ; {
			select {
			case <-ctx.Done():
				return
			case <-tick:
			case <-t.Gone:
			}
			if err := c.valid(); err != nil {
				ended <- err
				return
			}
		}
	}()
	err = run(c)
	if t.process != nil && !t.process.Running() {
		config.Consumers.ReleaseWorkload(consumers.ProcessOf(peer), t.name)
	}
	// If the workload is gone or the broker has lost access, that explains the end better than run's error.
	select {
	case why := <-ended:
		return why
	default:
	}
	if why := c.valid(); why != nil {
		return why
	}
	if reason := reasons[status.Code(err)]; reason != "" && ctx.Err() == nil { // not a lost connection
		return refuse(reason, "%s: %s", t.name, status.Convert(err).Message())
	}
	return err
}

// reasons maps the codes with which the Workload API refuses a call to the reasons of the Broker API.
var reasons = map[codes.Code]string{
	codes.PermissionDenied: ReasonNotEntitled,
	codes.InvalidArgument:  ReasonInvalidRequest,
	codes.Unavailable:      ReasonNotReady,
}

// relay is a Workload API stream whose responses go to a broker.
type relay[From, To any] struct {
	grpc.ServerStreamingServer[To]
	call    call
	convert func(*From) *To
}

func (r relay[From, To]) Context() context.Context { return r.call.ctx }

func (r relay[From, To]) Send(m *From) error {
	if err := r.call.valid(); err != nil {
		return err
	}
	return r.ServerStreamingServer.Send(r.convert(m))
}

func relayTo[From, To any](
	stream grpc.ServerStreamingServer[To], c call, convert func(*From) *To,
) grpc.ServerStreamingServer[From] {
	return relay[From, To]{stream, c, convert}
}

func (s service) SubscribeToX509SVID(
	q *brokerpb.SubscribeToX509SVIDRequest, stream brokerpb.API_SubscribeToX509SVIDServer,
) error {
	convert := func(m *workload.X509SVIDResponse) *brokerpb.SubscribeToX509SVIDResponse {
		out := &brokerpb.SubscribeToX509SVIDResponse{Crl: m.Crl, FederatedBundles: m.FederatedBundles}
		for _, x := range m.Svids {
			out.Svids = append(out.Svids, &brokerpb.X509SVID{
				SpiffeId: x.SpiffeId, X509Svid: x.X509Svid, X509SvidKey: x.X509SvidKey, Bundle: x.Bundle, Hint: x.Hint,
			})
		}
		return out
	}
	return s.serve(stream.Context(), q.GetReference(), func(c call) error {
		return c.api.FetchX509SVID(new(workload.X509SVIDRequest), relayTo(stream, c, convert))
	})
}

func (s service) SubscribeToX509Bundles(
	q *brokerpb.SubscribeToX509BundlesRequest, stream brokerpb.API_SubscribeToX509BundlesServer,
) error {
	convert := func(m *workload.X509BundlesResponse) *brokerpb.SubscribeToX509BundlesResponse {
		return &brokerpb.SubscribeToX509BundlesResponse{Crl: m.Crl, Bundles: m.Bundles}
	}
	return s.serve(stream.Context(), q.GetReference(), func(c call) error {
		return c.api.FetchX509Bundles(new(workload.X509BundlesRequest), relayTo(stream, c, convert))
	})
}

func (s service) SubscribeToJWTBundles(
	q *brokerpb.SubscribeToJWTBundlesRequest, stream brokerpb.API_SubscribeToJWTBundlesServer,
) error {
	convert := func(m *workload.JWTBundlesResponse) *brokerpb.SubscribeToJWTBundlesResponse {
		return &brokerpb.SubscribeToJWTBundlesResponse{Bundles: m.Bundles}
	}
	return s.serve(stream.Context(), q.GetReference(), func(c call) error {
		return c.api.FetchJWTBundles(new(workload.JWTBundlesRequest), relayTo(stream, c, convert))
	})
}

func (s service) FetchJWTSVID(
	ctx context.Context, q *brokerpb.FetchJWTSVIDRequest,
) (*brokerpb.FetchJWTSVIDResponse, error) {
	out := new(brokerpb.FetchJWTSVIDResponse)
	err := s.serve(ctx, q.GetReference(), func(c call) error {
		m, err := c.api.FetchJWTSVID(c.ctx, &workload.JWTSVIDRequest{Audience: q.Audience, SpiffeId: q.SpiffeId})
		for _, x := range m.GetSvids() {
			out.Svids = append(out.Svids, &brokerpb.JWTSVID{SpiffeId: x.SpiffeId, Svid: x.Svid, Hint: x.Hint})
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return out, nil
}
