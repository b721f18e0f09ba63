package peers

import (
	"context"
	"encoding/json"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/mesh/global"
	"github.com/chancery-project/chancery/rotate/servercert"
)

// MaxStreams limits the streams of one peer to one replica. Each of the peer's replicas needs one stream for each of
// this CA's clusters.
const MaxStreams = 64

// Desc describes chancery.v1.GlobalServices.
func (x *Exchange) Desc() *grpc.ServiceDesc {
	return &grpc.ServiceDesc{
		ServiceName: adminv1.GlobalServices_ServiceDesc.ServiceName, HandlerType: (*any)(nil),
		Metadata: adminv1.GlobalServices_ServiceDesc.Metadata,
		Streams:  []grpc.StreamDesc{{StreamName: "WatchExports", ServerStreams: true, Handler: x.serve}},
	}
}

// serve handles a call of WatchExports. It authenticates the caller before it reads the request.
func (x *Exchange) serve(_ any, stream grpc.ServerStream) error {
	caller, err := x.authenticate(stream.Context())
	if err != nil {
		return err
	}
	limits.Authenticated(stream.Context(), "cluster "+caller)
	defer x.countStream(caller, -1)
	if x.countStream(caller, 1) > MaxStreams {
		return status.Errorf(codes.ResourceExhausted, "cluster %s already has %d streams", caller, MaxStreams)
	}
	var q adminv1.WatchExportsRequest
	if err := stream.RecvMsg(&q); err != nil {
		return err
	}
	if err := syncwire.Numbered(q.GetProtocol()).Check("calling cluster"); err != nil {
		return status.Error(codes.FailedPrecondition, err.Error())
	}
	s := x.env.Group.Get(q.GetCluster())
	if s == nil || !s.Own() {
		return status.Errorf(codes.NotFound, "this CA exports nothing as cluster %.80q", q.GetCluster())
	}
	select {
	case <-s.Current():
		return x.push(stream, s)
	default:
		return status.Error(codes.Unavailable, "this replica has not read its Services yet")
	}
}

// countStream adds n to the count of a cluster's streams, and returns the new count.
func (x *Exchange) countStream(cluster string, n int) int {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.streams[cluster] += n
	return x.streams[cluster]
}

// authenticate returns the name of the peer cluster that the calling server belongs to.
func (x *Exchange) authenticate(ctx context.Context) (cluster string, _ error) {
	other, err := servercert.OfCaller(ctx)
	if err == nil {
		err = x.verifyChain(other)
	}
	if err != nil {
		return "", status.Error(codes.Unauthenticated, err.Error())
	}
	for _, s := range x.env.Group {
		if !s.Own() && x.verifyCluster(other, s.Name) == nil {
			return s.Name, nil
		}
	}
	return "", status.Error(codes.PermissionDenied,
		"the calling cluster is not in this server's mesh.global.clusters, or the fleet does not list it")
}

// push sends the exports of a cluster, and then their changes. At each heartbeat it authenticates the caller again, and
// sends a change even if that is empty.
func (x *Exchange) push(stream grpc.ServerStream, s *global.Source) error {
	ctx := stream.Context()
	beat := time.NewTicker(heartbeat)
	defer beat.Stop()
	for version := uint64(0); x.draining.Err() == nil; {
		u, changed := s.Accepted.Since(version)
		if u.Full && version != 0 {
			return status.Error(codes.Aborted, "the caller has fallen behind, and must start again")
		}
		version = u.Version
		for _, service := range u.Removed {
			u.Put[service] = nil // a nil export removes the service
		}
		if err := send(stream, u.Put); err != nil {
			return err
		}
		select {
		case <-changed:
		case <-beat.C:
			if _, err := x.authenticate(ctx); err != nil {
				return err
			}
		case <-x.draining.Done():
		case <-ctx.Done():
			return status.FromContextError(ctx.Err()).Err()
		}
	}
	return status.Error(codes.Unavailable, "the server is stopping")
}

// send sends one change in as many responses as it needs.
func send(stream grpc.ServerStream, change global.Exports) error {
	batch := global.Exports{}
	cost := 0
	flush := func(complete bool) error {
		data, err := json.Marshal(batch)
		if err != nil {
			return err
		}
		batch = global.Exports{}
		cost = 0
		return stream.SendMsg(&adminv1.WatchExportsResponse{Exports: data, Complete: complete, Protocol: syncwire.Protocol})
	}
	for service, export := range change {
		batch[service] = export
		cost += global.Cost(export)
		if cost < batchCost {
			continue
		}
		if err := flush(false); err != nil {
			return err
		}
	}
	return flush(true)
}
