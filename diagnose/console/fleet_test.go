package console

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/paging"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/mesh/workloadlist"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/parse"
)

// The address replicas://A,B reaches the listed servers. The one named "gone" cannot be dialed.
func init() {
	client.Register("replicas", func(_ context.Context, address string) (all []client.Target, _ error) {
		for name := range strings.SplitSeq(strings.TrimPrefix(address, "replicas://"), ",") {
			all = append(all, client.Target{Name: name, Dial: func(context.Context) (*client.Conn, error) {
				if name == "gone" {
					return nil, errors.New("gone refused the connection")
				}
				return client.NewConn(name, name, grpc.WithTransportCredentials(insecure.NewCredentials()))
			}})
		}
		return all, nil
	})
}

// fakeReplica is one of the replicas a, b and c. test/console uses a real server.
type fakeReplica struct {
	chanceryv1.UnimplementedAdminServer
	adminv1.UnimplementedInspectionServer
	adminv1.UnimplementedFleetServer
	adminv1.UnimplementedDownstreamServer
	adminv1.UnimplementedMachinesServer
	adminv1.UnimplementedOperatorServer
	adminv1.UnimplementedJWTKeysServer
	adminv1.UnimplementedSPIREServer
	name, notReady string
	problems       []*chanceryv1.GetStatusResponse_Problem
	replicas       string                          // the live ones; empty for "a b c"
	survey         *adminv1.SurveyAgentsResponse   // nil fails the call
	laggards       []*adminv1.Laggard              // likewise
	refusals       []*adminv1.RecentRefusal        // likewise
	identities     []*adminv1.IdentityInUse        // likewise
	pods           []policy.Workload               // in the policy export
	objects        [][]byte                        // likewise
	notices        map[string][]enforcement.Notice // likewise, by pod
	clusters       []*adminv1.DownstreamCluster
	machines       []*adminv1.EnrolledMachine
	mesh           *chanceryv1.GetMeshStatusResponse   // nil if it has none
	revocations    *chanceryv1.ListRevocationsResponse // nil fails the call
	refused        uint64                              // in the last hour
	registrations  adminv1.RegistrationsServer         // nil fails the call
	called         sync.Map
}

func (r *fakeReplica) DescribeServer(
	context.Context, *adminv1.DescribeServerRequest,
) (*adminv1.ServerDescription, error) {
	return &adminv1.ServerDescription{Replica: r.name, Release: "9.1.0"}, nil
}

func (*fakeReplica) ListJWTKeys(context.Context, *adminv1.ListJWTKeysRequest) (*adminv1.JWTKeyList, error) {
	return new(adminv1.JWTKeyList), nil
}

func (*fakeReplica) ListTrust(context.Context, *chanceryv1.ListTrustRequest) (*chanceryv1.ListTrustResponse, error) {
	return &chanceryv1.ListTrustResponse{Domains: []*chanceryv1.TrustedDomain{{TrustDomain: "example.org"}}}, nil
}

func (*fakeReplica) GetFollowed(context.Context, *adminv1.GetFollowedRequest) (*adminv1.FollowedStatus, error) {
	return new(adminv1.FollowedStatus), nil
}

func (r *fakeReplica) GetStatus(context.Context, *chanceryv1.GetStatusRequest) (*chanceryv1.GetStatusResponse, error) {
	replicas := []*chanceryv1.Replica{{Name: "dead", DeclaredDead: timestamppb.Now()}}
	for _, name := range strings.Fields(cmp.Or(r.replicas, "a b c")) {
		replicas = append(replicas, &chanceryv1.Replica{Name: name})
	}
	return &chanceryv1.GetStatusResponse{Time: timestamppb.Now(), TrustDomain: "example.org", NotReady: r.notReady,
		Release: "9.1.0", Problems: r.problems,
		Outcomes: []*chanceryv1.GetStatusResponse_Outcome{{Outcome: "DENIED", Hour: r.refused}},
		Policies: new(chanceryv1.GetStatusResponse_Policies),
		Store:    &chanceryv1.GetStatusResponse_Store{Replica: r.name, Driver: "b", Replicas: replicas}}, nil
}

func (r *fakeReplica) GetRotation(context.Context, *chanceryv1.GetRotationRequest) (*chanceryv1.RotationStatus, error) {
	return &chanceryv1.RotationStatus{Former: []*chanceryv1.FormerUse{{Who: "<b>old</b>", Count: 2}},
		Rotation: &chanceryv1.Rotation{Id: "of-" + r.name, FromDomain: "old", ToDomain: "new", Phase: "issue",
			Paused: timestamppb.Now(), Trouble: "<b>failed</b>; see `chancery status`",
			Overrides: []*chanceryv1.RotationOverride{{Because: "<b>late</b>\u202e"}},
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
	resp := &adminv1.ListIdentitiesResponse{Replica: r.name}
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

func (r *fakeReplica) ExportPolicies(
	_ context.Context, req *chanceryv1.ExportPoliciesRequest,
) (resp *chanceryv1.ExportPoliciesResponse, err error) {
	resp = &chanceryv1.ExportPoliciesResponse{Objects: r.objects}
	pods := r.pods
	if req.GetQuery().GetWantCoverage() {
		var parser parse.Parser
		a := attach.NewResolving(parser.Resolver(), policy.Mesh{TrustDomains: []string{"example.org"}})
		for _, data := range r.objects {
			a.Put("", parser.ParseJSON(data, ""))
		}
		pods, resp.Summary = nil, workloadlist.CoverWorkloads(slices.Values(pods), r.objects, a.Preview,
			func(_, _, pod string) []enforcement.Notice { return r.notices[pod] })
	} else {
		pods, resp.Summary, err = workloadlist.SelectWorkloads(req.GetQuery(), slices.Values(pods), r.objects)
		if err != nil {
			return nil, err
		}
	}
	for _, pod := range pods {
		data, err := json.Marshal(struct {
			policy.Workload
			Enforcement []enforcement.Notice `json:"enforcement,omitempty"`
		}{pod, r.notices[pod.Name]})
		if err != nil {
			return nil, err
		}
		resp.Workloads = append(resp.Workloads, data)
	}
	resp.Mesh, err = json.Marshal(policy.Mesh{TrustDomains: []string{"example.org"}})
	return resp, err
}

func webPods(n int) []policy.Workload {
	return slices.Repeat([]policy.Workload{{Namespace: "shop", Name: "web", ServiceAccount: "web"}}, n)
}

func (r *fakeReplica) serve(t *testing.T) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g := grpc.NewServer(grpc.InTapHandle(func(ctx context.Context, info *tap.Info) (context.Context, error) {
		r.called.Store(info.FullMethodName, true)
		return ctx, nil
	}))
	chanceryv1.RegisterAdminServer(g, r)
	chanceryv1.RegisterMeshServer(g, fakeMesh{status: r.mesh})
	adminv1.RegisterInspectionServer(g, r)
	adminv1.RegisterFleetServer(g, r)
	adminv1.RegisterDownstreamServer(g, r)
	adminv1.RegisterMachinesServer(g, r)
	adminv1.RegisterOperatorServer(g, r)
	adminv1.RegisterJWTKeysServer(g, r)
	adminv1.RegisterSPIREServer(g, r)
	adminv1.RegisterRegistrationsServer(g, cmp.Or[adminv1.RegistrationsServer](r.registrations, adminv1.UnimplementedRegistrationsServer{}))
	go g.Serve(l)
	t.Cleanup(g.Stop)
	return l.Addr().String()
}

// browse returns a function that fetches a page from a console for the servers.
func browse(t *testing.T, servers ...string) func(page string, want ...string) string {
	c, _ := newConsole(t)
	c.servers.address = "replicas://" + strings.Join(servers, ",")
	cookie := request(c, c.URL()).Result().Cookies()[0]
	return func(page string, want ...string) string {
		t.Helper()
		body := request(c, c.session.origin+cookie.Path+page, func(r *http.Request) { r.AddCookie(cookie) }).Body.String()
		body = strings.ReplaceAll(body, "<wbr>", "")
		for _, w := range want {
			if !strings.Contains(body, w) {
				t.Errorf("page %q lacks %q:\n%s", page, w, body)
			}
		}
		return body
	}
}

func inUse(pod string, serial byte, left time.Duration) *adminv1.IdentityInUse {
	return &adminv1.IdentityInUse{SpiffeId: "spiffe://example.org/web", Pod: pod, Serial: []byte{0xab, serial},
		NotAfter: timestamppb.New(time.Now().Add(left))}
}

func TestReplicasAreMerged(t *testing.T) {
	a := &fakeReplica{name: "a", notReady: "its key is missing",
		identities: []*adminv1.IdentityInUse{inUse("x/moved", 1, time.Minute), inUse("x/one", 2, time.Hour)}}
	b := &fakeReplica{name: "b",
		identities: []*adminv1.IdentityInUse{inUse("x/moved", 3, time.Hour), inUse("x/two", 4, time.Hour)}}
	get := browse(t, a.serve(t), "gone", b.serve(t))
	get("", "its key is missing", "(reported by a)", "the agents of replica c,", "gone refused the connection",
		"the health of the agents of replica a: rpc error: code = Unavailable desc = overloaded")
	if body := get("identities", "1–3 of 3", "ab03", "missing: c."); strings.Contains(body, "ab01") {
		t.Error("a certificate that was renewed at another replica is still listed")
	}
	get("rotation", "of-b") // the leader's

	failing := &fakeReplica{name: "c"}
	get = browse(t, b.serve(t), failing.serve(t))
	get("identities", "1–2 of 2", "Replica c did not answer: overloaded")
	get("refusals", "overloaded")
}

func TestARefusedAgentOfAnyReplicaIsShown(t *testing.T) {
	a := &fakeReplica{name: "a", replicas: "a b", problems: []*chanceryv1.GetStatusResponse_Problem{
		{Id: "agent.unsupported", Critical: true, Subject: "some agents", Text: "are refused: machine vm1"},
	}}
	leader := &fakeReplica{name: "b", replicas: "a b"}
	browse(t, leader.serve(t), a.serve(t))("", "are refused: machine vm1", "(reported by a)", "Upgrade the named agents")
}

func TestTruncatedExportIsMarked(t *testing.T) {
	for pods, want := range map[int]int{parse.MaxExportedPods - 1: 0, parse.MaxExportedPods: 1} {
		// A cursor beyond the end makes the page ask twice.
		body := browse(t, (&fakeReplica{name: "a", pods: webPods(pods)}).serve(t))("access?after=z", "shop/web")
		if got := strings.Count(body, "Workloads may be missing"); got != want {
			t.Errorf("with %d pods, the page has %d warnings; want %d", pods, got, want)
		}
	}
}

// Pages share parsed objects, so the race detector also checks that none changes them.
func TestConcurrentPagesAgree(t *testing.T) {
	r := &fakeReplica{name: "a", pods: webPods(1)}
	for _, o := range [][3]string{
		{"security.istio.io/v1", "AuthorizationPolicy", `{"rules": [{"from": [{"source": {"namespaces": ["z", "a"]}}]}]}`},
		{"policy.linkerd.io/v1beta3", "Server", `{"podSelector": {}, "port": 80}`},
		{"policy.linkerd.io/v1beta1", "ServerAuthorization",
			`{"server": {"name": "open"}, "client": {"meshTLS": {"identities": ["*"]}}}`},
	} {
		r.objects = append(r.objects, fmt.Appendf(nil,
			`{"apiVersion": %q, "kind": %q, "metadata": {"namespace": "shop", "name": "open"}, "spec": %s}`, o[0], o[1], o[2]))
	}
	get := browse(t, r.serve(t))
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			get("access", "1 authorization", "port policies")
			get("workload?name=shop/web&from=a/web", "shop/open")
		})
	}
	wg.Wait()
}

func TestRotationTextStaysText(t *testing.T) {
	body := browse(t, (&fakeReplica{name: "a"}).serve(t))("rotation", "from old to new", "cannot finish while paused",
		`href="./pod?name=a%2fb-1"`, "&lt;b&gt;slow", "&lt;b&gt;failed", "&lt;b&gt;old", "late&lt;/b&gt;\uFFFD")
	if strings.Contains(body, "<b>") {
		t.Errorf("markup was not escaped:\n%s", body)
	}
}

func TestOnlyViewerRPCsAreCalled(t *testing.T) {
	r := &fakeReplica{name: "a", revocations: &chanceryv1.ListRevocationsResponse{
		Revocations: []*chanceryv1.Revocation{{Predicate: &chanceryv1.Predicate{Serial: "0a"}}}}}
	get := browse(t, r.serve(t))
	for _, p := range pages {
		get(p.Path+"?name=a/b", "</html>")
		get(p.Path+"?name=/web&q=/web", "</html>")
	}
	n := 0
	for method := range r.called.Range {
		n++
		if role, _ := roles.RoleFor(method.(string)); role != roles.Viewer {
			t.Errorf("the console calls %s, which needs the role %v", method, role)
		}
	}
	if n < 11 {
		t.Errorf("only %d RPCs were called", n)
	}
}

func TestEachReasonForAWaitIsShownOnce(t *testing.T) {
	a := &fakeReplica{name: "a", laggards: []*adminv1.Laggard{
		{Consumer: 1, Pod: "a/b-1", Name: "pod a/b-1", Why: "<b>slow</b>", Connected: true},
		{Consumer: 2, Machine: "<b>vm", Process: "pid 7", Name: "agent x", Why: "stale", Connected: true},
	}}
	b := &fakeReplica{name: "b", laggards: []*adminv1.Laggard{{Consumer: 1, Name: "pod a/b-1", Why: "outdated"}}}
	body := browse(t, a.serve(t), b.serve(t))("rotation", "Listed below", "&lt;b&gt;vm", "pid 7")
	if strings.Count(body, "slow") != 1 || strings.Contains(body, "outdated") || strings.Contains(body, "<b>") {
		t.Error(body)
	}
}
