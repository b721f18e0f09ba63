package csr_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/trust"
)

type idleStream struct {
	grpc.ServerStream
	ctx context.Context
}

func (s idleStream) Context() context.Context { return s.ctx }

// incoming returns the context of a call as the server sees it.
func incoming(t *testing.T, c call) context.Context {
	return metadata.NewIncomingContext(t.Context(), metadata.Pairs(c.headers...))
}

// serveStream calls a service's first stream without a network.
func serveStream(ctx context.Context, service *grpc.ServiceDesc) error {
	return service.Streams[0].Handler(nil, idleStream{ctx: ctx})
}

func closeAtOnce(context.Context, csr.Caller, grpc.ServerStream) error { return nil }

func awaitEnd(ctx context.Context, _ csr.Caller, _ grpc.ServerStream) error {
	<-ctx.Done()
	return context.Cause(ctx)
}

func wantReason(t *testing.T, err error, want string) {
	t.Helper()
	if _, reason, _ := refusal(err); reason != want || (err == nil) != (want == "") {
		t.Errorf("got %v, want the reason %q", err, want)
	}
}

func TestOnlyANodeAgentOpensANodeStream(t *testing.T) {
	service := newEndpoint(t, withNodeAgents).service.NodeStream("wds", "test.Nodes", "Watch", closeAtOnce)
	for token, want := range map[string]string{ztunnel(): "", token(claims{uid: "uid-web"}): csr.ReasonNotNodeAgent} {
		wantReason(t, serveStream(incoming(t, bearer(token)), service), want)
	}
}

func TestRevocationClosesANodeStream(t *testing.T) {
	var r revoking
	w := newEndpoint(t, r.in, withNodeAgents)
	service := w.service.NodeStream("wds", "test.Nodes", "Watch",
		func(ctx context.Context, c csr.Caller, s grpc.ServerStream) error {
			r.set.Store(revocation.NewSet([]string{ztunnelURI}, nil, true))
			return awaitEnd(ctx, c, s)
		})
	ctx, cancel := context.WithTimeout(incoming(t, bearer(ztunnel())), time.Minute)
	defer cancel()
	wantReason(t, serveStream(ctx, service), csr.ReasonRevoked)
}

func TestANodeStreamEndsWithItsToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		service := newIdleEndpoint(t, withNodeAgents).service.NodeStream("wds", "test.Nodes", "Watch", awaitEnd)
		ctx, cancel := context.WithTimeout(incoming(t, bearer(ztunnel())), 2*time.Hour)
		defer cancel()
		began := time.Now()
		wantStatus(t, serveStream(ctx, service), codes.Unavailable, "", "the token has expired")
		if open := time.Since(began); open < time.Hour-time.Second || open > time.Hour+2*time.Second {
			t.Errorf("the stream of a token for an hour was open for %s", open)
		}
	})
}

// joinedServers has the cluster east, and had one that was removed. A server's token is its cluster's name.
type joinedServers struct{}

func (joinedServers) Authenticate(_ context.Context, token string) (csr.Caller, error) {
	if token != "east" && token != "removed" {
		return csr.Caller{}, &csr.Denial{Code: codes.Unauthenticated, Reason: csr.ReasonTokenSignature}
	}
	return csr.Caller{ID: trust.SystemID(td, token), Cluster: token}, nil
}

func (joinedServers) MaxLifetime(cluster string) time.Duration {
	return map[string]time.Duration{"east": time.Hour}[cluster]
}

func TestOnlyADownstreamCAFollowsItsParent(t *testing.T) {
	service := csr.FollowService(newEndpoint(t).service, csr.DownstreamConfig{
		Domain: td, Grants: map[trust.ID]csr.DownstreamGrant{east: {MaxLifetime: time.Hour}}, Joined: joinedServers{},
	}, closeAtOnce)
	for _, c := range []struct {
		call call
		want string
	}{
		{bearer(token(claims{namespace: "chancery", account: "east", uid: "uid-east"})), ""},
		{bearer(token(claims{uid: "uid-web"})), csr.ReasonIdentity},
		{bearer("east", "clusterid", csr.JoinedCluster), ""},
		{bearer("removed", "clusterid", csr.JoinedCluster), csr.ReasonIdentity},
		{bearer("forged", "clusterid", csr.JoinedCluster), csr.ReasonTokenSignature},
	} {
		wantReason(t, serveStream(incoming(t, c.call), service), c.want)
	}
}
