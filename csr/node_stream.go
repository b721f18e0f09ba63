package csr

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	// maxNodeMessage replaces maxMessage on node streams, because a ztunnel that reconnects lists all its resources in
	// one message.
	maxNodeMessage = 4 * maxMessage
	// revocationPoll is how often an open stream's caller is checked for revocation.
	revocationPoll = time.Second
)

// nodeStreams holds the state of the streaming services that checkedStream has described.
type nodeStreams struct {
	services []string      // their gRPC names, to which maxNodeMessage applies
	stopping chan struct{} // closed when the server stops
}

// NodeStream describes an additional API with one bidirectional stream, which only node agents may open. They
// authenticate as for a certificate. The handler's context ends when the credential expires, the identity is revoked,
// the replica is cut off from the API server, or the server stops; its cause is the error to return. Call NodeStream
// before NewServer, and pass the result to that.
func (s *Service) NodeStream(
	api, service, name string, handle func(context.Context, Caller, grpc.ServerStream) error,
) *grpc.ServiceDesc {
	return s.checkedStream(api, service, name, s.checkNodeAgent, handle)
}

// checkedStream describes a streaming API that only callers who pass check may open. The handler's context ends as
// NodeStream describes.
func (s *Service) checkedStream(
	api, service, name string, check func(caller) *Denial, handle func(context.Context, Caller, grpc.ServerStream) error,
) *grpc.ServiceDesc {
	s.nodes.services = append(s.nodes.services, service)
	if s.nodes.stopping == nil {
		s.nodes.stopping = make(chan struct{})
	}
	handler := func(_ any, stream grpc.ServerStream) error {
		start := time.Now()
		c, d := s.authenticateApart(stream.Context())
		if d == nil {
			d = check(c)
		}
		if d != nil {
			return s.finish(api, c, "", d, start)
		}
		ctx, cancel := context.WithCancelCause(stream.Context())
		defer cancel(nil)
		defer s.onCutOff(c, cancel)()
		go func() { cancel(s.watchCaller(ctx, c)) }()
		return handle(ctx, c.Caller, stream)
	}
	return &grpc.ServiceDesc{ServiceName: service, HandlerType: (*any)(nil), Streams: []grpc.StreamDesc{
		{StreamName: name, ServerStreams: true, ClientStreams: true, Handler: handler},
	}}
}

// checkNodeAgent denies a caller that is not a node agent, or whose identity is revoked.
func (s *Service) checkNodeAgent(c caller) *Denial {
	cluster, ok := s.clusters[c.Cluster].Cluster.(interface{ CheckNodeAgent(Caller) error })
	if !ok {
		return &Denial{Code: codes.PermissionDenied, Reason: ReasonNoPodWatch, Detail: noNodeAgents}
	}
	if err := cluster.CheckNodeAgent(c.Caller); err != nil {
		return asDenial(err)
	}
	return s.notRevoked(c.ID, nil)
}

// watchCaller returns the reason to end a caller's stream, once there is one.
func (s *Service) watchCaller(ctx context.Context, c caller) error {
	tick := time.NewTicker(revocationPoll)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.nodes.stopping:
			return status.Error(codes.Unavailable, "the server is stopping")
		case now := <-tick.C:
			if d := s.notRevoked(c.ID, nil); d != nil {
				return d.status(d.message(c))
			}
			if !c.Expiry.IsZero() && now.After(c.Expiry) {
				return status.Error(codes.Unavailable, "the token has expired; reconnect with a new one")
			}
		}
	}
}
