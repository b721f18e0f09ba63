package meshserver

import (
	"context"
	"encoding/json"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/mesh/callpath"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/server/adminapi/scope"
)

// scopeRules has the mesh's RPCs that scoped admins may call.
var scopeRules = map[string]scope.Rule{
	"/chancery.v1.Admin/ListPolicies":   listScopedPolicies,
	"/chancery.v1.Traffic/DescribeCall": describeScopedCall,
}

// describeScopedCall answers for a call from one of the scope's namespaces, to one of them or to an outside host.
func describeScopedCall(ctx context.Context, team scope.Team, request any, handle grpc.UnaryHandler) (any, error) {
	q := request.(*adminv1.DescribeCallRequest)
	refused := scope.Reject("both ends of the call must be in a namespace of your scope, which has %v",
		team.Paths()).Status()
	foreignService := !team.HasNamespace(q.GetServiceNamespace())
	if !team.HasNamespace(q.GetPodNamespace()) || (foreignService && q.GetHost() == "") {
		return nil, refused
	}
	if foreignService { // a name such as example.org
		q.ServiceNamespace = ""
		q.Service = ""
	}
	response, err := handle(ctx, q)
	if status.Code(err) == codes.InvalidArgument && q.GetHost() != "" { // the message may say whose address that is
		return nil, refused
	} else if status.Code(err) == codes.FailedPrecondition {
		return nil, status.Error(codes.FailedPrecondition, "the mesh is not enabled, or not synced yet"+scope.AskViewer)
	} else if err != nil {
		return nil, err
	}
	f := new(callpath.Facts)
	if err := json.Unmarshal(response.(*adminv1.DescribeCallResponse).GetFacts(), f); err != nil {
		return nil, err
	}
	// An address, an ExternalName or a Service's own endpoints can lead anywhere.
	ends := slices.Clone(f.Backends)
	for _, w := range f.Waypoints {
		ends = append(ends, w.Backends, callpath.Backends{Workload: w.Workload, Policies: w.AtZtunnel})
	}
	foreign := func(b callpath.Backends) bool { return !team.HasNamespace(b.Namespace) }
	if (f.Namespace != "" && !team.HasNamespace(f.Namespace)) || slices.ContainsFunc(ends, foreign) {
		return nil, refused
	}
	for _, b := range ends {
		hideRevoked(team, b.Policies)
	}
	f.Scoped = true
	f.SourceErrors = scope.Summary(f.SourceErrors, "a source cannot be read"+scope.AskViewer)
	f.Closures = scope.Summary(f.Closures, "an object is invalid"+scope.AskViewer)
	if x := f.Outside; x != nil {
		x.Misses = scope.Summary(x.Misses, "Some entries name the host but do not open it"+scope.AskViewer)
	}
	facts, err := json.Marshal(f)
	return &adminv1.DescribeCallResponse{Facts: facts}, err
}

// hideRevoked removes the identities of others from the policy that denies revoked ones. The rest of a set is what
// the namespace or the mesh's admins have written for the team's pod.
func hideRevoked(team scope.Team, set *policy.Set) {
	if set == nil {
		return
	}
	set.Authorizations = slices.DeleteFunc(set.Authorizations, func(a *policy.Authorization) bool {
		if a.Ref.Name != enforcement.RevokedPolicy {
			return false
		}
		m := &a.Rules[0].From[0][0]
		m.Values = slices.DeleteFunc(m.Values, func(v policy.Value) bool { return !team.HasID("spiffe://" + v.Text) })
		return len(m.Values) == 0
	})
}

// listScopedPolicies returns only the objects of the scope's namespaces, and among those only the ones whose examples
// name no pod of others.
func listScopedPolicies(ctx context.Context, team scope.Team, request any, handle grpc.UnaryHandler) (any, error) {
	foreignPod := func(name string) bool { // NAMESPACE/NAME
		namespace, _, _ := strings.Cut(name, "/")
		return !team.HasNamespace(namespace)
	}
	namespace := request.(*chanceryv1.ListPoliciesRequest).GetNamespace()
	own := namespace == "" || team.HasNamespace(namespace)
	if refused := scope.Outside(own, "the namespace", namespace, team.Paths()); refused != nil {
		return nil, refused.Status()
	}
	response, err := handle(ctx, request)
	if err != nil {
		return nil, err
	}
	all := response.(*chanceryv1.ListPoliciesResponse)
	out := &chanceryv1.ListPoliciesResponse{Generation: all.Generation, Cohorts: all.Cohorts}
	if namespace != "" {
		out.Omitted = all.Omitted
	} else if all.Omitted > 0 {
		out.Warnings = []string{"the list may be incomplete; name a namespace"}
	}
	out.Trouble = scope.Summary(all.Trouble, "the server's policies may be out of date"+scope.AskViewer)
	for _, p := range all.Policies {
		var s policy.Status
		readable := json.Unmarshal(p.Status, &s) == nil
		if readable && team.HasNamespace(s.Ref.Namespace) && !slices.ContainsFunc(s.Examples, foreignPod) {
			out.Policies = append(out.Policies, p)
		}
	}
	for _, cohort := range all.GetCohorts().GetAll() { // the objects refer to them by index
		cohort.Workloads = slices.DeleteFunc(slices.Clone(cohort.Workloads), foreignPod)
	}
	return out, nil
}
