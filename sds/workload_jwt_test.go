package sds

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/trust"
)

// stubJWT is a JWTSource whose tokens are their audiences. agent/jwtsvid tests the real one.
type stubJWT struct {
	sign func() error // optional

	mu      sync.Mutex
	sets    map[trust.Domain][]byte
	changed notify.Signal
}

// restoringJWT is a stubJWT that reports restores.
type restoringJWT struct {
	stubJWT
	last     time.Time
	restored notify.Signal
}

func (s *restoringJWT) LastRestore() (time.Time, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.last, s.restored.Next()
}

func (s *restoringJWT) restore() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last = s.last.Add(time.Second)
	s.restored.Notify()
}

func (s *stubJWT) Token(_ context.Context, id *trust.Identity, audiences []string) (_ trust.ID, _ string, err error) {
	if s.sign != nil {
		err = s.sign()
	}
	return id.ID, strings.Join(audiences, "+"), err
}

func (*stubJWT) Domain() trust.Domain {
	d, _ := trust.ParseDomain("configured.test")
	return d
}

func (s *stubJWT) Bundles(context.Context) (map[trust.Domain][]byte, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sets, s.changed.Next()
}

func (s *stubJWT) set(sets map[trust.Domain][]byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sets = sets
	s.changed.Notify()
}

func (s *stubJWT) Validate(_ context.Context, token, audience string) (trust.ID, map[string]any, error) {
	id, err := trust.ParseID(token)
	if err != nil {
		return id, nil, status.Error(codes.InvalidArgument, "invalid JWT-SVID")
	}
	return id, map[string]any{"sub": token, "aud": []any{audience}, "exp": 2000.0}, nil
}

// jwtViewOf returns a view with the identities /0, /1 and so on.
func jwtViewOf(ca *testChain, sources ...JWTSource) View {
	v := View{Bundles: []*trust.Bundle{ca.bundle()}, JWT: sources, JWTKeys: sources[0].(JWTKeys)}
	for i := range sources {
		v.Identities = append(v.Identities, ca.identity(fmt.Sprint("/", i)))
	}
	return v
}

func (a *agent) rawWorkload() (context.Context, workload.SpiffeWorkloadAPIClient) {
	return metadata.AppendToOutgoingContext(a.context(), socket.SecurityHeader, "true"),
		workload.NewSpiffeWorkloadAPIClient(a.conn)
}

// fetchJWT returns the response as "PATH TOKEN HINT" for each SVID.
func (a *agent) fetchJWT(id string, audiences ...string) (string, error) {
	ctx, api := a.rawWorkload()
	resp, err := api.FetchJWTSVID(ctx, &workload.JWTSVIDRequest{SpiffeId: id, Audience: audiences})
	var all []string
	for _, s := range resp.GetSvids() {
		all = append(all, strings.TrimPrefix(s.GetSpiffeId(), "spiffe://own.test")+" "+s.GetSvid()+" "+s.GetHint())
	}
	return strings.Join(all, ","), err
}

func TestFetchJWTSVID(t *testing.T) {
	view := jwtViewOf(newCA(t, "own.test"), new(stubJWT), new(stubJWT), new(stubJWT))
	view.Hints = []string{"internal", "external", "internal"}
	a := start(t, Config{Attest: newBox(&view).attest})
	got, err := a.fetchJWT("", "b", "a", "b")
	must(t, err)
	want(t, "all", got, "/0 b+a internal,/1 b+a external,/2 b+a ")
	got, err = a.fetchJWT("spiffe://own.test/1", "a")
	must(t, err)
	want(t, "requested", got, "/1 a external")

	for _, id := range []string{"spiffe://own.test/3", "spiffe://other.test/0"} {
		_, err = a.fetchJWT(id, "a")
		wantCode(t, err, codes.PermissionDenied, id)
	}
	_, err = a.fetchJWT(NameDefault, "a")
	wantCode(t, err, codes.InvalidArgument, "spiffe_id")
	for _, audiences := range [][]string{nil, {""}, {"a", strings.Repeat("x", 1025)}, slices.Repeat([]string{"a"}, 17)} {
		_, err = a.fetchJWT("", audiences...)
		wantCode(t, err, codes.InvalidArgument, "audience")
	}
}

func TestFetchJWTSVIDOmitsOnlyUnauthorizedIdentities(t *testing.T) {
	ca := newCA(t, "own.test")
	box := newBox(new(View))
	a := start(t, Config{Attest: box.attest})
	failing := func(code codes.Code) JWTSource {
		return &stubJWT{sign: func() error { return status.Error(code, "from the server") }}
	}
	box.set(jwtViewOf(ca, failing(codes.PermissionDenied), new(stubJWT)))
	got, err := a.fetchJWT("", "a")
	must(t, err)
	want(t, "one revoked", got, "/1 a ")
	_, err = a.fetchJWT("spiffe://own.test/0", "a")
	wantCode(t, err, codes.PermissionDenied, "from the server")

	box.set(jwtViewOf(ca, failing(codes.Unavailable), new(stubJWT))) // a partial answer would change the default
	_, err = a.fetchJWT("", "a")
	wantCode(t, err, codes.Unavailable, "from the server")

	box.set(jwtViewOf(ca, &stubJWT{sign: func() error { box.set(View{Withdrawn: "gone"}); return nil }}))
	_, err = a.fetchJWT("", "a")
	wantCode(t, err, codes.PermissionDenied, "withdrawn")
	_, err = a.fetchJWT("", "a")
	wantCode(t, err, codes.PermissionDenied, "gone")
}

func TestFetchJWTSVIDWaitsForTheFirstIdentity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		box := newBox(new(View))
		view := jwtViewOf(newCA(t, "own.test"), new(stubJWT))
		a := startInBubble(t, Config{Attest: box.attest})
		_, err := a.fetchJWT("", "a")
		wantCode(t, err, codes.Unavailable, "no identity for the caller yet")
		time.AfterFunc(time.Second, func() { box.set(view) })
		_, err = a.fetchJWT("", "a")
		must(t, err)
	})
}

func TestFetchJWTBundles(t *testing.T) {
	own := newCA(t, "own.test")
	partner := newCA(t, "partner.test")
	keys := new(restoringJWT)
	view := jwtViewOf(own, keys)
	box := newBox(&view)
	a := start(t, Config{Attest: box.attest})
	source, err := workloadapi.NewBundleSource(a.context(), workloadapi.WithClient(a.workload()))
	must(t, err) // it starts although there is no JWT key
	must(t, source.Close())

	ctx, api := a.rawWorkload()
	stream, err := api.FetchJWTBundles(ctx, new(workload.JWTBundlesRequest))
	must(t, err)
	next := func(expected string) {
		t.Helper()
		resp, err := stream.Recv()
		must(t, err)
		want(t, "bundles", fmt.Sprintf("%s", resp.GetBundles()), expected)
	}
	next(`map[spiffe://own.test:{"keys":[]}]`)
	keys.set(map[trust.Domain][]byte{own.domain: []byte("1"), partner.domain: []byte("2")})
	next("map[spiffe://own.test:1 spiffe://partner.test:2]")
	box.set(jwtViewOf(own, keys)) // a renewal sends nothing
	keys.set(map[trust.Domain][]byte{own.domain: []byte("1"), partner.domain: []byte("3")})
	next("map[spiffe://own.test:1 spiffe://partner.test:3]")
	keys.set(map[trust.Domain][]byte{own.domain: []byte("1")})
	next("map[spiffe://own.test:1]")
	keys.restore() // writers of token files must fetch again
	next("map[spiffe://own.test:1]")
	box.set(View{JWTKeys: keys}) // as after a restart without a server
	next(`map[spiffe://configured.test:{"keys":[]} spiffe://own.test:1]`)
	box.set(View{})
	_, err = stream.Recv()
	wantCode(t, err, codes.PermissionDenied, "withdrawn")
}

func TestValidateJWTSVID(t *testing.T) {
	view := View{JWTKeys: new(stubJWT)} // validation needs no identity
	ctx, api := start(t, Config{Attest: newBox(&view).attest}).rawWorkload()
	const peer = "spiffe://partner.test/peer"
	resp, err := api.ValidateJWTSVID(ctx, &workload.ValidateJWTSVIDRequest{Audience: "api", Svid: peer})
	must(t, err)
	want(t, "subject", resp.GetSpiffeId(), peer)
	want(t, "claims", fmt.Sprint(resp.GetClaims().AsMap()), "map[aud:[api] exp:2000 sub:"+peer+"]")
	for message, req := range map[string]*workload.ValidateJWTSVIDRequest{
		"audience is required": {Svid: peer}, "svid is required": {Audience: "api"},
		"invalid JWT-SVID": {Audience: "api", Svid: "x"},
	} {
		_, err = api.ValidateJWTSVID(ctx, req)
		wantCode(t, err, codes.InvalidArgument, message)
	}
}

// TestEveryWorkloadMethodIsGuarded calls each method of the standard's service.
func TestEveryWorkloadMethodIsGuarded(t *testing.T) {
	a := start(t, Config{Attest: func(context.Context, socket.Peer) (Source, error) { return nil, &Refused{Reason: "unknown"} }})
	service := workload.SpiffeWorkloadAPI_ServiceDesc
	call := func(method string, header ...string) error {
		ctx := a.context()
		for _, value := range header {
			ctx = metadata.AppendToOutgoingContext(ctx, socket.SecurityHeader, value)
		}
		return a.conn.Invoke(ctx, "/"+service.ServiceName+"/"+method, new(emptypb.Empty), new(emptypb.Empty))
	}
	expected := map[string]codes.Code{
		"FetchX509SVID": codes.PermissionDenied, "FetchX509Bundles": codes.PermissionDenied,
		"FetchJWTSVID": codes.PermissionDenied, "FetchJWTBundles": codes.PermissionDenied,
		"ValidateJWTSVID": codes.PermissionDenied,
		"FetchWITSVID":    codes.Unimplemented, "FetchWITBundles": codes.Unimplemented,
	}
	for method, code := range expected {
		for _, header := range [][]string{nil, {""}, {"false"}, {"TRUE"}, {"true", "false"}} {
			wantCode(t, call(method, header...), codes.InvalidArgument, socket.SecurityHeader)
		}
		wantCode(t, call(method, "true"), code, "")
	}
	g, _ := a.server.newGRPC(socket.Credentials{})
	defer g.Stop()
	served := g.GetServiceInfo()[service.ServiceName].Methods
	extended := slices.ContainsFunc(served, func(m grpc.MethodInfo) bool { return expected[m.Name] == codes.OK })
	if extended || len(served) != len(expected) {
		t.Errorf("the service differs from the standard's: %v", served)
	}
}

// TestFirstResponseIsImmediate checks that no timer delays a stream's first message, and that the message has every
// mandatory field.
func TestFirstResponseIsImmediate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		view := jwtViewOf(newCA(t, "own.test"), new(stubJWT))
		view.Bundles = append(view.Bundles, newCA(t, "partner.test").bundle())
		ctx, api := startInBubble(t, Config{Attest: newBox(&view).attest}).rawWorkload()
		began := time.Now()
		svids := firstOf(t, ctx, api.FetchX509SVID)
		s := svids.GetSvids()[0]
		if s.GetSpiffeId() == "" || len(s.GetX509Svid()) == 0 || len(s.GetX509SvidKey()) == 0 {
			t.Errorf("a mandatory field of %s is empty", s.GetSpiffeId())
		}
		want(t, "the SVID's bundle", string(s.GetBundle()), string(view.Own().DER()))
		want(t, "federated", string(svids.GetFederatedBundles()["spiffe://partner.test"]), string(view.Bundles[1].DER()))
		want(t, "X.509", string(firstOf(t, ctx, api.FetchX509Bundles).GetBundles()["spiffe://own.test"]), string(s.GetBundle()))
		want(t, "JWT", string(firstOf(t, ctx, api.FetchJWTBundles).GetBundles()["spiffe://own.test"]), emptyKeySet)
		want(t, "delay", time.Since(began), 0)
	})
}

func firstOf[Q, R any](
	t *testing.T, ctx context.Context, open func(context.Context, *Q, ...grpc.CallOption) (grpc.ServerStreamingClient[R], error),
) *R {
	t.Helper()
	stream, err := open(ctx, new(Q))
	must(t, err)
	resp, err := stream.Recv()
	must(t, err)
	return resp
}
