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

// checkedStreams describes the additional streaming APIs, and closes their streams when a caller loses its access.
type checkedStreams struct {
	authenticator *authenticator
	validity      *validity
	clusters      clusterSet
	router        *router
	outcomes      *outcomeLog

	// These change only before NewServer.
	services []string      // their gRPC names, to which maxNodeMessage applies
	stopping chan struct{} // closed when the server stops; nil if there are no services
}

// describe returns a streaming API that only callers who pass check may open. The handler's context ends as
// Service.NodeStream says.
func (s *checkedStreams) describe(
	api, service, name string, check func(caller) *Denial, handle func(context.Context, Caller, grpc.ServerStream) error,
) *grpc.ServiceDesc {
	s.services = append(s.services, service)
	if s.stopping == nil {
		s.stopping = make(chan struct{})
	}
	handler := func(_ any, stream grpc.ServerStream) error {
		start := time.Now()
		c, d := s.authenticator.authenticateApart(stream.Context())
		if d == nil {
			d = check(c)
		}
		if d != nil {
			return s.outcomes.finish(api, c, "", d, start)
		}
		ctx, cancel := context.WithCancelCause(stream.Context())
		defer cancel(nil)
		defer s.router.onCutOff(c, cancel)()
		go func() { cancel(s.watchCaller(ctx, c)) }()
		return handle(ctx, c.Caller, stream)
	}
	return &grpc.ServiceDesc{ServiceName: service, HandlerType: (*any)(nil), Streams: []grpc.StreamDesc{
		{StreamName: name, ServerStreams: true, ClientStreams: true, Handler: handler},
	}}
}

// checkNodeAgent denies a caller that is not a node agent, or whose identity is revoked.
func (s *checkedStreams) checkNodeAgent(c caller) *Denial {
	cluster, ok := s.clusters[c.Cluster].Cluster.(interface{ CheckNodeAgent(Caller) error })
	if !ok {
		return &Denial{Code: codes.PermissionDenied, Reason: ReasonNoPodWatch, Detail: noNodeAgents}
	}
	if err := cluster.CheckNodeAgent(c.Caller); err != nil {
		return asDenial(err)
	}
	return s.validity.notRevoked(c.ID, nil)
}

// watchCaller returns the reason to end a caller's stream, once there is one.
func (s *checkedStreams) watchCaller(ctx context.Context, c caller) error {
	tick := time.NewTicker(revocationPoll)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.stopping:
			return status.Error(codes.Unavailable, "the server is stopping")
		case now := <-tick.C:
			if d := s.validity.notRevoked(c.ID, nil); d != nil {
				return d.status(d.message(c))
			}
			if !c.Expiry.IsZero() && now.After(c.Expiry) {
				return status.Error(codes.Unavailable, "the token has expired; reconnect with a new one")
			}
		}
	}
}
