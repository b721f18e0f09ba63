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

// ReasonCutOff tells a client that prefers a synced replica to try another, because this one has lost the API server or
// is behind: it cannot publish what another replica has (see package handover). The client may then come back without
// the preference.
const ReasonCutOff = "REPLICA_CUT_OFF"

// The causes of ReasonCutOff.
const (
	lostAPIServer = "this replica is cut off from the API server"
	isBehind      = "this replica cannot publish what another has"
)

// cutOffStreamAge bounds a Sync stream on a cut-off replica, so that its agent looks for a synced one again.
const cutOffStreamAge = 5 * time.Minute

// OutageCluster is a Cluster that keeps answering from its last known state while its API server is unreachable.
type OutageCluster interface {
	// CutOff reports whether this replica has lost the API server. It does not block.
	CutOff() bool
	// UntilCutOff returns a context that is canceled when the next outage begins.
	UntilCutOff() context.Context
}

// router sends clients to other replicas while this one is cut off or behind. It is safe for concurrent use.
type router struct {
	clusters      clusterSet
	agents        *hub.Hub       // knows whether this replica is behind
	authenticator *authenticator // reads the marks of redirected calls
	maxAge        time.Duration  // of connections
}

// redirect returns an error if the caller prefers a synced replica and this one is behind, or cut off from the caller's
// cluster. That is routing rather than a refusal, so it is neither logged nor counted.
func (r *router) redirect(ctx context.Context) error {
	if len(metadata.ValueFromIncomingContext(ctx, syncwire.PreferSyncedHeader)) == 0 {
		return nil
	}
	name := ""
	if v := metadata.ValueFromIncomingContext(ctx, "clusterid"); len(v) > 0 {
		name = v[0]
	}
	_, config, _ := r.clusters.named(name) // authentication reports an unknown cluster
	cause := isBehind
	if cluster, ok := config.Cluster.(OutageCluster); ok && cluster.CutOff() {
		cause = lostAPIServer
	} else if !r.agents.Standing().Behind() {
		return nil
	}
	r.authenticator.takeRedirectedMark(ctx)
	d := &Denial{Code: codes.Unavailable, Reason: ReasonCutOff}
	return d.status(cause)
}

// streamAge returns the maximum age of a caller's new Sync stream.
func (r *router) streamAge(c caller) time.Duration {
	if cluster, ok := r.clusters[c.Cluster].Cluster.(OutageCluster); ok && cluster.CutOff() {
		return min(r.maxAge, cutOffStreamAge)
	}
	return r.maxAge
}

// onCutOff arranges for f to be called when this replica next hands its agents over to other replicas, or is cut off
// from the API server of the caller's cluster. f gets the error that tells an agent to reconnect. stop cancels the
// arrangement.
func (r *router) onCutOff(c caller, f func(error)) (stop func()) {
	move := func(when context.Context, cause string) func() bool {
		return context.AfterFunc(when, func() { f(hub.Move(cause + "; reconnect")) })
	}
	stopBehind := move(r.agents.Standing().UntilHandOver(), isBehind)
	cluster, ok := r.clusters[c.Cluster].Cluster.(OutageCluster)
	if !ok {
		return func() { stopBehind() }
	}
	stopLost := move(cluster.UntilCutOff(), lostAPIServer)
	return func() { stopBehind(); stopLost() }
}

// untilCutOff returns the stream with a context that is canceled at the next handover or outage, so that the agent
// moves to a synced replica if there is any. The cause is the error to return.
func (r *router) untilCutOff(c caller, g grpc.ServerStream) (_ grpc.ServerStream, release func()) {
	ctx, cancel := context.WithCancelCause(g.Context())
	stop := r.onCutOff(c, cancel)
	return streamWithContext{g, ctx}, func() { stop(); cancel(nil) }
}

// streamWithContext is a stream whose context has been replaced.
type streamWithContext struct {
	grpc.ServerStream
	ctx context.Context
}

func (s streamWithContext) Context() context.Context { return s.ctx }
