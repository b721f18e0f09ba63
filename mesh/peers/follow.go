package peers

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/network"
	"github.com/chancery-project/chancery/internal/random"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/mesh/global"
	"github.com/chancery-project/chancery/rotate/servercert"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

const (
	firstRetry, maxRetry = 100 * time.Millisecond, 3 * time.Second
	// A replica decodes at most readRate bytes a second from one peer, and each response counts at least minRead.
	readRate, readBurst, minRead = 2 << 20, 16 << 20, 16 << 10
	// finalRefusals is how many attempts in a row a peer must refuse before its exports are dropped.
	finalRefusals = 5
	// maxError limits an error, which may quote the peer.
	maxError = 400
)

var errSilent = fmt.Errorf("no response for %s", silence)

// follow keeps the source s, which holds a peer's exports, up to date until ctx is canceled. The source keeps its
// exports while the peer is unreachable, because the pods may outlive their CA. It loses them when the fleet stops
// listing the peer, and when the peer keeps refusing this cluster. One refusal is not enough, because it may concern
// only a bundle key that this CA has just replaced.
func (x *Exchange) follow(ctx context.Context, s *global.Source) {
	retry := backoff.Backoff{Initial: firstRetry, Max: maxRetry, Jitter: 0.2}
	budget := rate.NewLimiter(readRate, readBurst)
	s.SetLost(errors.New("not connected yet"))
	refusals := 0 // in a row
	first := true
	task.Loop{}.RunTimed(ctx, func(ctx context.Context) (time.Duration, error) {
		began := time.Now()
		err := errUnlisted
		if x.pinOf(s.Name) != "" {
			err = x.watch(ctx, s, budget)
		}
		if x.pinOf(s.Name) == "" { // the peer may have been removed during the stream
			err = errUnlisted
		}
		refused := status.Code(err) == codes.PermissionDenied || status.Code(err) == codes.NotFound
		refusals++
		if !refused || time.Since(began) > heartbeat { // a stream that lasted had been accepted
			refusals = 0
		}
		if errors.Is(err, errUnlisted) || refusals >= finalRefusals {
			_ = s.Update(nil, true) // a removal cannot exceed a quota
			s.SetCurrent()
		}
		err = errors.New(text.Shorten(status.Convert(err).Message(), maxError))
		if news := s.SetLost(err) || first; news && ctx.Err() == nil {
			x.env.Logger.Warn("cannot follow the global Services of a cluster; retrying", "cluster", s.Name,
				"reason", err.Error())
		}
		if time.Since(began) > 2*silence {
			retry.Reset()
		}
		first = false
		return retry.Next(), nil
	})
}

// anyReplica returns a random address of a server's name, so that one faulty replica does not get every attempt.
func anyReplica(ctx context.Context, server string) (string, error) {
	if network.ProxyFor(server) != nil { // the proxy resolves the name
		return server, nil
	}
	name, port, _ := net.SplitHostPort(server) // the config is valid
	all, err := network.Resolver().LookupHost(ctx, name)
	if err != nil {
		return "", err
	}
	return net.JoinHostPort(all[random.N(len(all))], port), nil
}

// dial returns a connection to a peer, on which this server presents own.
func (x *Exchange) dial(ctx context.Context, s *global.Source, own *trust.Identity) (*grpc.ClientConn, error) {
	address, err := anyReplica(ctx, s.Server)
	if err != nil {
		return nil, err
	}
	verify := func(other endorsement.Peer) error { return x.verifyServer(other, s.Name) }
	return grpc.NewClient("passthrough:///"+address, servercert.Credentials(own, verify),
		grpc.WithContextDialer(network.NewDialer().To(s.Server)), grpc.WithAuthority(s.Server))
}

// verifyServer checks that the other side is a valid server of the fleet, and belongs to the named cluster.
func (x *Exchange) verifyServer(other endorsement.Peer, cluster string) error {
	if err := x.verifyChain(other); err != nil {
		return err
	}
	return x.verifyCluster(other, cluster)
}

// watch applies the changes of one stream, and returns the error that ends it.
func (x *Exchange) watch(ctx context.Context, s *global.Source, budget *rate.Limiter) error {
	own := x.env.Certificate.Current()
	if own == nil {
		return errors.New("this server has no certificate yet")
	}
	staple := x.env.Endorse(own.Leaf())
	if staple == nil {
		return errors.New("the bundle key has not endorsed this server's certificate")
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silent := time.AfterFunc(silence, func() { cancel(errSilent) })
	defer silent.Stop()
	conn, err := x.dial(ctx, s, own)
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx = metadata.AppendToOutgoingContext(ctx, servercert.EndorsementHeader, string(staple))
	stream, err := adminv1.NewGlobalServicesClient(conn).WatchExports(ctx,
		&adminv1.WatchExportsRequest{Cluster: s.Name, Protocol: syncwire.Protocol}, grpc.MaxCallRecvMsgSize(maxResponse))
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	for in := (receiver{source: s}); ; {
		resp, err := stream.Recv()
		if err == nil {
			err = budget.WaitN(ctx, max(len(resp.GetExports()), minRead))
		}
		if err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
		// Verify the peer again for each response, because it may have been revoked or removed since the handshake.
		server, _ := peer.FromContext(stream.Context())
		other := endorsement.ServerOf(server.AuthInfo.(credentials.TLSInfo).State)
		if err := x.verifyServer(other, s.Name); err != nil {
			return err
		}
		if err := in.take(resp); err != nil {
			return fmt.Errorf("refusing its exports: %w", err)
		}
		if !resp.GetComplete() {
			continue
		}
		silent.Reset(silence)
		s.SetCurrent()
		if s.SetLost(nil) {
			x.env.Logger.Info("following the global Services of a cluster", "cluster", s.Name)
		}
	}
}

// receiver collects the responses of one stream, and applies each change as a whole.
type receiver struct {
	source  *global.Source
	change  global.Exports // the part of the change that has arrived
	cost    int            // of change
	started bool           // the first change is applied
}

// take adds one response to the change, and applies the change if the response completes it. The first change of a
// stream replaces all exports.
func (r *receiver) take(resp *adminv1.WatchExportsResponse) error {
	if err := syncwire.Numbered(resp.GetProtocol()).Check("cluster"); err != nil {
		return err
	}
	var batch global.Exports
	if err := json.Unmarshal(resp.GetExports(), &batch); err != nil {
		return err
	}
	if r.change == nil {
		r.change = global.Exports{}
	}
	for service, export := range batch {
		if err := global.Check(service, export); err != nil {
			return err
		}
		r.change[service] = export
		r.cost += global.Cost(export)
	}
	if r.cost > 2*global.ClusterQuota { // a change may remove a whole quota, and add another
		return global.ErrClusterQuota
	}
	if !resp.GetComplete() {
		return nil
	}
	err := r.source.Update(r.change, !r.started)
	r.change = nil
	r.cost = 0
	r.started = true
	return err
}
