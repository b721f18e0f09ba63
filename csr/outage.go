package csr

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/sync/hub"
)

// ReasonCutOff tells a client that prefers a synced replica to try another. It may then come back without the
// preference.
const ReasonCutOff = "REPLICA_CUT_OFF"

// cutOffStreamAge bounds a Sync stream on a cut-off replica, so that its agent looks for a synced one again.
const cutOffStreamAge = 5 * time.Minute

// OutageCluster is a Cluster that keeps answering from its last known state while its API server is unreachable.
type OutageCluster interface {
	// CutOff reports whether this replica has lost the API server. It does not block.
	CutOff() bool
	// UntilCutOff returns a context that is canceled when the next outage begins.
	UntilCutOff() context.Context
}

// redirect returns an error if the caller prefers a synced replica and this one is cut off from the caller's cluster.
// That is routing rather than a refusal, so it is neither logged nor counted.
func (s *Service) redirect(ctx context.Context) error {
	if len(metadata.ValueFromIncomingContext(ctx, syncwire.PreferSyncedHeader)) == 0 {
		return nil
	}
	name := ""
	if v := metadata.ValueFromIncomingContext(ctx, "clusterid"); len(v) > 0 {
		name = v[0]
	}
	_, config, _ := s.cluster(name) // authentication reports an unknown cluster
	if cluster, ok := config.Cluster.(OutageCluster); !ok || !cluster.CutOff() {
		return nil
	}
	s.takeRedirectedMark(ctx)
	d := &Denial{Code: codes.Unavailable, Reason: ReasonCutOff}
	return d.status("this replica is cut off from the API server")
}

// streamAge returns the maximum age of a caller's new Sync stream.
func (s *Service) streamAge(c caller) time.Duration {
	if cluster, ok := s.clusters[c.Cluster].Cluster.(OutageCluster); ok && cluster.CutOff() {
		return min(s.maxAge, cutOffStreamAge)
	}
	return s.maxAge
}

// onCutOff calls f when this replica is next cut off from the caller's cluster, unless stop was called.
func (s *Service) onCutOff(c caller, f func(error)) (stop func() bool) {
	cluster, ok := s.clusters[c.Cluster].Cluster.(OutageCluster)
	if !ok {
		return func() bool { return false }
	}
	return context.AfterFunc(cluster.UntilCutOff(), func() {
		f(hub.Move("this replica is cut off from the API server; reconnect"))
	})
}

// untilCutOff returns the stream with a context that is canceled when this replica is next cut off, so that the agent
// moves to a synced one if there is any. The cause is the error to return.
func (s *Service) untilCutOff(c caller, g grpc.ServerStream) (_ grpc.ServerStream, release func()) {
	ctx, cancel := context.WithCancelCause(g.Context())
	stop := s.onCutOff(c, cancel)
	return streamWithContext{g, ctx}, func() { stop(); cancel(nil) }
}
