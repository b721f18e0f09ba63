package console

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/admin/paging"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/diagnose/console/consoletest"
)

// fakeReplica is one of the replicas a, b and c. test/console uses a real server.
type fakeReplica struct {
	consoletest.Replica
	adminv1.UnimplementedInspectionServer
	adminv1.UnimplementedFleetServer
	adminv1.UnimplementedDownstreamServer
	adminv1.UnimplementedMachinesServer
	survey        *adminv1.SurveyAgentsResponse // nil fails the call
	laggards      []*adminv1.Laggard            // likewise
	refusals      []*adminv1.RecentRefusal      // likewise
	identities    []*adminv1.IdentityInUse      // likewise
	clusters      []*adminv1.DownstreamCluster
	machines      []*adminv1.EnrolledMachine
	revocations   *chanceryv1.ListRevocationsResponse // nil fails the call
	registrations adminv1.RegistrationsServer         // nil fails the call
}

func (r *fakeReplica) GetRotation(context.Context, *chanceryv1.GetRotationRequest) (*chanceryv1.RotationStatus, error) {
	past := &chanceryv1.Rotation{Overrides: []*chanceryv1.RotationOverride{{Gate: "skip machine vm1"}, {Gate: "skip machine vm2"}}}
	return &chanceryv1.RotationStatus{Past: []*chanceryv1.Rotation{past}, Former: []*chanceryv1.FormerUse{{Who: "<b>old</b>", Count: 2}},
		Rotation: &chanceryv1.Rotation{Id: "of-" + r.Name, FromDomain: "old", ToDomain: "new", Phase: "issue",
			Paused: timestamppb.Now(), Trouble: "<b>failed</b>; see `chancery status`",
			Overrides: []*chanceryv1.RotationOverride{{Because: "<b>late</b>\u202e"}, {Gate: "skip machine vm1"}},
			Gates: []*chanceryv1.Gate{
				{Name: "consumers", Waits: []*chanceryv1.RotationWait{
					{Gate: "consumers", Consumer: 1, Who: "pod a/b-1", Why: "<b>slow</b>"},
				}},
				{Name: "replicas", Waits: []*chanceryv1.RotationWait{
					{Gate: "replicas", Who: "replica c", Why: "replica c; run `chancery replica forget c`"},
				}},
			}}}, nil
}

func (r *fakeReplica) ListIdentities(
	_ context.Context, q *adminv1.ListIdentitiesRequest,
) (*adminv1.ListIdentitiesResponse, error) {
	if r.identities == nil {
		return nil, errOverloaded
	}
	resp := &adminv1.ListIdentitiesResponse{Replica: r.Name}
	selector, err := paging.NewSelector(q.GetQuery())
	if err != nil {
		return nil, err
	}
	for _, x := range r.identities {
		selector.Add(x)
	}
	resp.Identities, resp.Counts = selector.Result()
	return resp, nil
}

var errOverloaded = status.Error(codes.Unavailable, "overloaded")

func (r *fakeReplica) ListRefusals(
	_ context.Context, q *adminv1.ListRefusalsRequest,
) (*adminv1.ListRefusalsResponse, error) {
	if r.refusals == nil {
		return nil, errOverloaded
	}
	all := slices.DeleteFunc(slices.Clone(r.refusals),
		func(x *adminv1.RecentRefusal) bool { return !strings.Contains(x.Detail, q.Search) })
	n := min(len(all), int(q.Limit))
	return &adminv1.ListRefusalsResponse{Refusals: all[:n], Omitted: uint64(len(all) - n)}, nil
}

func (r *fakeReplica) ListLagging(
	_ context.Context, q *adminv1.ListLaggingRequest,
) (*adminv1.ListLaggingResponse, error) {
	if r.laggards == nil {
		return nil, errOverloaded
	}
	if q.GetAssurance() {
		return new(adminv1.ListLaggingResponse), nil
	}
	return &adminv1.ListLaggingResponse{Laggards: r.laggards}, nil
}

func (r *fakeReplica) ListRevocations(
	context.Context, *chanceryv1.ListRevocationsRequest,
) (*chanceryv1.ListRevocationsResponse, error) {
	if r.revocations == nil {
		return nil, errOverloaded
	}
	return r.revocations, nil
}

func (r *fakeReplica) SurveyAgents(
	context.Context, *adminv1.SurveyAgentsRequest,
) (*adminv1.SurveyAgentsResponse, error) {
	if r.survey == nil {
		return nil, errOverloaded
	}
	return r.survey, nil
}

func (r *fakeReplica) serve(t *testing.T) string {
	return r.Serve(t, r, func(g *grpc.Server) {
		adminv1.RegisterInspectionServer(g, r)
		adminv1.RegisterFleetServer(g, r)
		adminv1.RegisterDownstreamServer(g, r)
		adminv1.RegisterMachinesServer(g, r)
		adminv1.RegisterRegistrationsServer(g, cmp.Or[adminv1.RegistrationsServer](r.registrations, adminv1.UnimplementedRegistrationsServer{}))
	})
}

// signIn returns a browser that is signed in to a console for the servers.
func signIn(t *testing.T, servers ...string) *consoletest.Browser {
	c, _ := newConsole(t)
	c.servers.address = consoletest.Address(servers...)
	return consoletest.SignIn(t, c, c.URL())
}

// browse returns a function that fetches a page from a console for the servers.
func browse(t *testing.T, servers ...string) func(page string, want ...string) string {
	return signIn(t, servers...).Read
}

func inUse(pod string, serial byte, left time.Duration) *adminv1.IdentityInUse {
	return &adminv1.IdentityInUse{SpiffeId: "spiffe://example.org/web", Pod: pod, Serial: []byte{0xab, serial},
		NotAfter: timestamppb.New(time.Now().Add(left))}
}

func TestReplicasAreMerged(t *testing.T) {
	a := &fakeReplica{Name: "a", NotReady: "its key is missing",
		identities: []*adminv1.IdentityInUse{inUse("x/moved", 1, time.Minute), inUse("x/one", 2, time.Hour)}}
	b := &fakeReplica{Name: "b",
		identities: []*adminv1.IdentityInUse{inUse("x/moved", 3, time.Hour), inUse("x/two", 4, time.Hour)}}
	get := browse(t, a.serve(t), "gone", b.serve(t))
	get("", "its key is missing", "(reported by a)", "the agents of replica c,", "gone refused the connection",
		"the health of the agents of replica a: rpc error: code = Unavailable desc = overloaded")
	if body := get("identities", "1–3 of 3", "ab03", "missing: c."); strings.Contains(body, "ab01") {
		t.Error("a certificate that was renewed at another replica is still listed")
	}
	get("rotation", "of-b") // the leader's

	failing := &fakeReplica{Name: "c"}
	get = browse(t, b.serve(t), failing.serve(t))
	get("identities", "1–2 of 2", "replica c, which did not answer: overloaded")
	get("refusals", "overloaded")
}

func TestARefusedAgentOfAnyReplicaIsShown(t *testing.T) {
	a := &fakeReplica{Name: "a", Live: "a b", Problems: []*chanceryv1.GetStatusResponse_Problem{
		{Id: "agent.unsupported", Critical: true, Subject: "some agents", Text: "are refused: machine vm1"},
	}}
	leader := &fakeReplica{Name: "b", Live: "a b"}
	browse(t, leader.serve(t), a.serve(t))("", "are refused: machine vm1", "(reported by a)", "Upgrade the named agents")
}

func TestRotationTextStaysText(t *testing.T) {
	body := browse(t, (&fakeReplica{Name: "a"}).serve(t))("rotation", "from old to new", "cannot finish while paused",
		`href="./pod?name=a%2fb-1"`, "&lt;b&gt;slow", "&lt;b&gt;failed", "&lt;b&gt;old", "late&lt;/b&gt;\uFFFD")
	if strings.Contains(body, "<b>") {
		t.Errorf("markup was not escaped:\n%s", body)
	}
}

func TestOnlyViewerRPCsAreCalled(t *testing.T) {
	r := &fakeReplica{Name: "a", revocations: &chanceryv1.ListRevocationsResponse{
		Revocations: []*chanceryv1.Revocation{{Predicate: &chanceryv1.Predicate{Serial: "0a"}}}}}
	get := browse(t, r.serve(t))
	for _, p := range caPages(nil) {
		get(p.Path+"?name=a/b", "</html>")
		get(p.Path+"?name=/web&q=/web", "</html>")
	}
	if n := len(r.ViewerCalls(t)); n < 11 {
		t.Errorf("only %d RPCs were called", n)
	}
}

func TestEachReasonForAWaitIsShownOnce(t *testing.T) {
	a := &fakeReplica{Name: "a", laggards: []*adminv1.Laggard{
		{Consumer: 1, Pod: "a/b-1", Name: "pod a/b-1", Why: "<b>slow</b>", Connected: true},
		{Consumer: 2, Machine: "<b>vm", Process: "pid 7", Name: "agent x", Why: "stale", Connected: true},
	}}
	b := &fakeReplica{Name: "b", laggards: []*adminv1.Laggard{{Consumer: 1, Name: "pod a/b-1", Why: "outdated"}}}
	body := browse(t, a.serve(t), b.serve(t))("rotation", "Listed below", "&lt;b&gt;vm", "pid 7")
	if strings.Count(body, "slow") != 1 || strings.Contains(body, "outdated") || strings.Contains(body, "<b>") {
		t.Error(body)
	}
}
