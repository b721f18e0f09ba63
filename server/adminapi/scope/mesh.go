package scope

import (
	"context"
	"encoding/json"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/mesh/callpath"
	"github.com/chancery-project/chancery/policy"
)

// hasNamespace reports whether the scope has all of a namespace's accounts.
func (s *scope) hasNamespace(name string) bool { return s.hasPath("/ns/" + name) }

// foreignPod reports whether NAMESPACE/NAME is outside the scope.
func (s *scope) foreignPod(name string) bool {
	namespace, _, _ := strings.Cut(name, "/")
	return !s.hasNamespace(namespace)
}

// describeCall answers for a call from one of the scope's namespaces, to one of them or to an outside host.
func (c call) describeCall(ctx context.Context, request any) (any, error) {
	q := request.(*adminv1.DescribeCallRequest)
	refused := reject("both ends of the call must be in a namespace of your scope, which has %v", c.paths).Status()
	foreignService := !c.hasNamespace(q.GetServiceNamespace())
	if !c.hasNamespace(q.GetPodNamespace()) || (foreignService && q.GetHost() == "") {
		return nil, refused
	}
	if foreignService { // a name such as example.org
		q.ServiceNamespace = ""
		q.Service = ""
	}
	response, err := c.handle(ctx, q)
	if status.Code(err) == codes.InvalidArgument && q.GetHost() != "" { // the message may say whose address that is
		return nil, refused
	} else if status.Code(err) == codes.FailedPrecondition {
		return nil, status.Error(codes.FailedPrecondition, "the mesh is not enabled, or not synced yet"+askViewer)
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
	foreign := func(b callpath.Backends) bool { return !c.hasNamespace(b.Namespace) }
	if (f.Namespace != "" && !c.hasNamespace(f.Namespace)) || slices.ContainsFunc(ends, foreign) {
		return nil, refused
	}
	for _, b := range ends {
		c.hideRevoked(b.Policies)
	}
	f.Scoped = true
	f.SourceErrors = summary(f.SourceErrors, "a source cannot be read"+askViewer)
	f.Closures = summary(f.Closures, "an object is invalid"+askViewer)
	if x := f.Outside; x != nil {
		x.Misses = summary(x.Misses, "Some entries name the host but do not open it"+askViewer)
	}
	facts, err := json.Marshal(f)
	return &adminv1.DescribeCallResponse{Facts: facts}, err
}

// hideRevoked removes the identities of others from the policy that denies revoked ones. The rest of a set is what
// the namespace or the mesh's admins have written for the team's pod.
func (c call) hideRevoked(set *policy.Set) {
	if set == nil {
		return
	}
	set.Authorizations = slices.DeleteFunc(set.Authorizations, func(a *policy.Authorization) bool {
		if a.Ref.Name != enforcement.RevokedPolicy {
			return false
		}
		m := &a.Rules[0].From[0][0]
		m.Values = slices.DeleteFunc(m.Values, func(v policy.Value) bool { return !c.hasID("spiffe://" + v.Text) })
		return len(m.Values) == 0
	})
}

// listPolicies returns only the objects of the scope's namespaces, and among those only the ones whose examples name no
// pod of others.
func (c call) listPolicies(ctx context.Context, request any) (any, error) {
	namespace := request.(*chanceryv1.ListPoliciesRequest).GetNamespace()
	if refused := outside(namespace == "" || c.hasNamespace(namespace), "the namespace", namespace, c.paths); refused != nil {
		return nil, refused.Status()
	}
	response, err := c.handle(ctx, request)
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
	out.Trouble = summary(all.Trouble, "the server's policies may be out of date"+askViewer)
	for _, p := range all.Policies {
		var s policy.Status
		readable := json.Unmarshal(p.Status, &s) == nil
		if readable && c.hasNamespace(s.Ref.Namespace) && !slices.ContainsFunc(s.Examples, c.foreignPod) {
			out.Policies = append(out.Policies, p)
		}
	}
	for _, cohort := range all.GetCohorts().GetAll() { // the objects refer to them by index
		cohort.Workloads = slices.DeleteFunc(slices.Clone(cohort.Workloads), c.foreignPod)
	}
	return out, nil
}
