package sds

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	secretv3 "github.com/envoyproxy/go-control-plane/envoy/service/secret/v3"
	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/trust"
)

func (a *agent) fetchDefault() error {
	request := &discoveryv3.DiscoveryRequest{TypeUrl: typeURL, ResourceNames: []string{"default"}}
	_, err := secretv3.NewSecretDiscoveryServiceClient(a.conn).FetchSecrets(a.context(), request)
	return err
}

func (a *agent) watchSVIDs() grpc.ServerStreamingClient[workload.X509SVIDResponse] {
	ctx := metadata.AppendToOutgoingContext(a.context(), "workload.spiffe.io", "true")
	stream, err := workload.NewSpiffeWorkloadAPIClient(a.conn).FetchX509SVID(ctx, new(workload.X509SVIDRequest))
	must(a.t, err)
	return stream
}

// The view keeps its SVID here, so that only the withdrawal stands between the caller and the key.
func TestAWithdrawnCallerGetsNothingMore(t *testing.T) {
	ca := newCA(t, "td")
	view := View{Identities: []*trust.Identity{ca.identity("/web")}, Bundles: []*trust.Bundle{ca.bundle()}}
	box := newBox(new(view))
	a := start(t, Config{Attest: box.attest, Withdraws: true})
	proxy, program := a.sotw("default"), a.watchSVIDs()
	proxy.next()
	_, err := program.Recv()
	must(t, err)
	must(t, a.fetchDefault())

	view.Withdrawn = "pod_gone"
	box.set(view)
	wantCode(t, a.fetchDefault(), codes.PermissionDenied, "pod_gone")
	_, err = proxy.stream.Recv()
	wantCode(t, err, codes.PermissionDenied, "pod_gone")
	_, err = program.Recv()
	wantCode(t, err, codes.PermissionDenied, "pod_gone")
}

func TestANewCallerGetsNoSVIDThatIsNotValidNow(t *testing.T) {
	for want, change := range map[string]func(*trust.Identity){
		"the SVID expired at":          func(id *trust.Identity) { id.Leaf().NotAfter = time.Now().Add(-time.Second) },
		"the SVID is not valid before": func(id *trust.Identity) { id.Leaf().NotBefore = time.Now().Add(time.Minute) },
	} {
		synctest.Test(t, func(t *testing.T) {
			ca := newCA(t, "td")
			id := ca.identity("/web")
			change(id)
			box := newBox(&View{Identities: []*trust.Identity{id}, Bundles: []*trust.Bundle{ca.bundle()}})
			_, err := startInBubble(t, Config{Attest: box.attest}).watchSVIDs().Recv()
			wantCode(t, err, codes.Unavailable, want)
		})
	}
}

type refusingService struct{}

func (refusingService) AttestFirst(context.Context) error {
	return status.Error(codes.PermissionDenied, "no pod")
}

func TestAnotherServiceAttestsItsCallerFirst(t *testing.T) {
	_, err := new(attestor).attestFirst(t.Context(), nil, &grpc.UnaryServerInfo{Server: refusingService{}},
		func(context.Context, any) (any, error) { return nil, nil })
	wantCode(t, err, codes.PermissionDenied, "no pod")
}

func TestNobodyIsServedWithoutAttestation(t *testing.T) {
	if _, err := NewServer(Config{}); err == nil {
		t.Error("a server without Attest was created")
	}
	s := start(t, Config{Attest: newBox(new(View)).attest}).server
	_, err := s.secrets.FetchSecrets(t.Context(), &discoveryv3.DiscoveryRequest{TypeUrl: typeURL})
	wantCode(t, err, codes.Internal, "no peer credentials")
	_, _, err = s.workloads.jwtView(t.Context(), nil)
	wantCode(t, err, codes.Internal, "no peer credentials")
}
