package meshserver

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/mesh/callpath"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/server/adminapi/scope"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const (
	ownID     = "spiffe://cluster.local/ns/shop/sa/web"
	foreignID = "spiffe://cluster.local/ns/pay/sa/ledger"
)

// team makes calls as a scoped admin.
type team struct {
	*testing.T
	*scope.Enforcer
}

// newTeam returns the admin of some ID paths.
func newTeam(t *testing.T, paths ...string) team {
	c := catest.New(t)
	set := must(scope.Parse([]scope.Config{{Name: "team", IDPaths: paths}}, nil))
	table := must(rows.Open(t.Context(), rows.Config{Replica: c.Open("one").Authority.Replica, Store: c.Store}))
	return team{t, &scope.Enforcer{Set: func() *scope.Set { return set }, Rows: table, Domain: c.Domain, Rules: scopeRules}}
}

func (m team) call(method string, request any, handle grpc.UnaryHandler) (any, error) {
	ctx := access.WithCaller(m.Context(), access.Caller{Name: "tess", Role: roles.Scoped, Scopes: []string{"team"}})
	return m.Call(ctx, "/chancery.v1."+method, request, handle)
}

// expect makes a call whose handler gives this answer, which may be an error. The result must have the text want, or be
// no error if that is empty.
func (m team) expect(method string, request, answer any, want string) {
	m.Helper()
	_, err := m.call(method, request, func(context.Context, any) (any, error) {
		if err, fails := answer.(error); fails {
			return nil, err
		}
		return answer, nil
	})
	if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
		m.Errorf("%s of %v: got %v, want %q", method, request, err, want)
	}
}

func TestATeamListsOnlyItsOwnPolicies(t *testing.T) {
	m := newTeam(t, "/ns/shop", "/ns/pay/sa/report")
	for id, want := range map[string]string{ownID: "", foreignID: "outside your scope"} {
		m.expect("Admin/ListPolicies", &chanceryv1.ListPoliciesRequest{Namespace: strings.Split(id, "/")[4]},
			new(chanceryv1.ListPoliciesResponse), want)
	}
}

func TestATeamDiagnosesOnlyCallsWithinItsNamespaces(t *testing.T) {
	const refused = "both ends of the call"
	m := newTeam(t, "/ns/shop", "/ns/pay/sa/report")
	facts := func(f callpath.Facts) any {
		return &adminv1.DescribeCallResponse{Facts: pkitest.Must(json.Marshal(f))}
	}
	in := func(namespace string) (b callpath.Backends) {
		b.Namespace = namespace
		return b
	}
	own := facts(callpath.Facts{Namespace: "shop", Backends: []callpath.Backends{in("shop")}})
	for _, c := range []struct {
		from, to, host string
		answer         any
		want           string
	}{
		{"shop", "shop", "", own, ""},
		{"shop", "org", "example.org", facts(callpath.Facts{}), ""},
		{"pay", "shop", "", own, refused},
		{"shop", "pay", "", own, refused},
		{"shop", "", "10.0.0.1", facts(callpath.Facts{Namespace: "pay"}), refused},
		{"shop", "shop", "", facts(callpath.Facts{Namespace: "shop", Backends: []callpath.Backends{in("pay")}}), refused},
		{"shop", "shop", "", facts(callpath.Facts{Waypoints: []callpath.Waypoint{{Backends: in("pay")}}}), refused},
		{"shop", "", "10.0.0.1", status.Error(codes.InvalidArgument, "it is the pod pay/ledger"), refused},
		{"shop", "shop", "", status.Error(codes.FailedPrecondition, "pay/ledger is invalid"), "not synced yet"},
	} {
		request := &adminv1.DescribeCallRequest{PodNamespace: c.from, ServiceNamespace: c.to, Host: c.host}
		m.expect("Traffic/DescribeCall", request, c.answer, c.want)
	}
}

// teamObjects returns a pod, a Service and a policy. The Service's endpoint may be the address of another pod.
func teamObjects(namespace, name string, address, endpoint int) string {
	return fmt.Sprintf(`{apiVersion: v1, kind: Pod, spec: {serviceAccountName: %[2]s, containers: [{name: a, image: a}]},
 metadata: {name: %[2]s, namespace: %[1]s, labels: {security.istio.io/tlsMode: istio}}, status: {podIP: 10.1.0.%[3]d}}
---
{apiVersion: v1, kind: Service, metadata: {name: %[2]s, namespace: %[1]s},
 spec: {clusterIP: 10.96.0.%[3]d, ports: [{name: http, port: 80}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, ports: [{name: http, port: 80}],
 metadata: {name: %[2]s, namespace: %[1]s, labels: {kubernetes.io/service-name: %[2]s}},
 endpoints: [{addresses: [10.1.0.%[4]d], targetRef: {kind: Pod, name: %[2]s}}]}
---
{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: %[2]s, namespace: %[1]s}, spec: {}}
---
`, namespace, name, address, endpoint)
}

// twoTeams is a server with the objects and revocations of the teams "team" and "team2", and the first one's admin. The
// word "secret" is in every value that no request has, and that this admin may not read.
type twoTeams struct {
	team
	services *server.Services
}

func startTeams(w *world.World) twoTeams {
	s := newCA(w, "ca", 1)
	file := s.Write("mesh.yaml", teamObjects("team", "web", 1, 1)+teamObjects("team", "db", 2, 2)+
		teamObjects("team2", "secret", 3, 3)+teamObjects("team", "stray", 4, 3))
	s.configure(fmt.Sprintf("mesh: {files: [%q]}", file), fmt.Sprintf("policy: {files: [%q]}", file))
	s.create()
	s.startReplicas()
	for _, path := range []string{"/team2", "/team2/revoked-secret", "/team", "/team/stray"} {
		s.revoke(&chanceryv1.Predicate{SpiffeId: "spiffe://cluster.local" + path})
	}
	time.Sleep(filesRead)
	m := twoTeams{newTeam(w.T, "/team", "/ns/team"), s.servers[0].services}
	m.Rules = m.services.ScopeRules
	return m
}

func (m twoTeams) describeCall(q *adminv1.DescribeCallRequest) (any, error) {
	traffic := m.services.Admin[&adminv1.Traffic_ServiceDesc].(adminv1.TrafficServer)
	return m.call("Traffic/DescribeCall", q, func(ctx context.Context, _ any) (any, error) {
		return traffic.DescribeCall(ctx, q)
	})
}

func (m twoTeams) listPolicies(q *chanceryv1.ListPoliciesRequest) (any, error) {
	return m.call("Admin/ListPolicies", q, func(ctx context.Context, _ any) (any, error) {
		return m.services.Policies.ListPolicies(ctx, q)
	})
}

// check fails for an internal error, and if the answer has a word of others that was not asked for.
func (m twoTeams) check(asked string, response any, err error) {
	m.Helper()
	answer := fmt.Sprint(response, err)
	for _, word := range []string{"secret", "team2", "unix:"} {
		if (strings.Contains(answer, word) && !strings.Contains(asked, word)) || status.Code(err) == codes.Internal {
			m.Fatalf("%s returned %s", asked, answer)
		}
	}
}

func TestScopedAdminSeesItsOwnCallsAndPolicies(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		m := startTeams(w)
		r := must(m.describeCall(&adminv1.DescribeCallRequest{PodNamespace: "team", Pod: "web", ServiceNamespace: "team", Service: "db"}))
		facts := string(r.(*adminv1.DescribeCallResponse).GetFacts())
		if !strings.Contains(facts, `"authorizations"`) || !strings.Contains(facts, "/team/stray") ||
			strings.Contains(facts, "team2") || !strings.Contains(facts, `"scoped":true`) {
			t.Errorf("the call should have its policies, and only the team's revocations: %s", facts)
		}
		list := must(m.listPolicies(&chanceryv1.ListPoliciesRequest{WantCohorts: true})).(*chanceryv1.ListPoliciesResponse)
		if m.check("", list, nil); len(list.GetPolicies()) != 3 {
			t.Errorf("got %v", list)
		}
	})
}

// This is the test of package server for the mesh's two RPCs, with every combination of values.
func TestD14ScopedAdminStaysInItsScope(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		m := startTeams(w)
		for _, namespace := range []string{"", "team", "team2"} {
			for _, cohorts := range []bool{false, true} {
				response, err := m.listPolicies(&chanceryv1.ListPoliciesRequest{Namespace: namespace, WantCohorts: cohorts})
				m.check(namespace, response, err)
			}
			for _, to := range []string{"team", "team2"} {
				for _, service := range []string{"web", "db", "stray", ""} {
					for _, host := range []string{"", "example.org", "10.1.0.3", "10.96.0.3", "10.96.0.2"} {
						q := &adminv1.DescribeCallRequest{
							PodNamespace: namespace, Pod: "web", ServiceNamespace: to, Service: service, Host: host, Port: 80,
						}
						asked := q.String()
						response, err := m.describeCall(q)
						m.check(asked, response, err)
					}
				}
			}
		}
	})
}
