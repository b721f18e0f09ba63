package attach

import (
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// guests returns a gateway's Services by guest. A guest is a namespace, other than the gateway's own and the root
// namespace, that has Services on the gateway.
func (a *Attacher) guests(w *policy.Workload) (all map[string][]policy.TargetRef) {
	if w.Gateway == nil {
		return nil
	}
	for _, s := range w.Gateway.Services {
		if s.Namespace != "" && s.Namespace != w.Namespace && s.Namespace != a.mesh.RootNamespace {
			all = collect.Put(all, s.Namespace, append(all[s.Namespace], s))
		}
	}
	return all
}

// confine keeps each guest's policies to its own Services: an invalid object with an unknown target would otherwise
// deny all of the waypoint's traffic. If denials has an entry for a guest, that denial replaces all of the guest's
// policies.
func confine(
	s *policy.Set, guests map[string][]policy.TargetRef, denials map[string]*policy.Authorization,
) *policy.Set {
	if len(guests) == 0 {
		return s
	}
	out := *s
	out.Authorizations = nil
	out.Requests = nil
	onServices := func(x policy.Authorization) *policy.Authorization {
		x.Target = policy.Target{Namespace: x.Ref.Namespace, Refs: guests[x.Ref.Namespace]}
		return &x
	}
	for _, x := range s.Authorizations {
		switch namespace := x.Ref.Namespace; {
		case denials[namespace] != nil:
		case guests[namespace] != nil && slices.ContainsFunc(x.Target.Refs, unknownRef):
			out.Authorizations = append(out.Authorizations, onServices(*x))
		default:
			out.Authorizations = append(out.Authorizations, x)
		}
	}
	for _, x := range denials {
		out.Authorizations = append(out.Authorizations, onServices(*x))
	}
	slices.SortFunc(out.Authorizations, func(x, y *policy.Authorization) int { return compareRefs(x.Ref, y.Ref) })
	for _, x := range s.Requests {
		if denials[x.Ref.Namespace] == nil {
			out.Requests = append(out.Requests, x)
		}
	}
	return &out
}

// unknownRef reports whether a targetRef has no name or an unsupported kind, which only an invalid object can have.
func unknownRef(r policy.TargetRef) bool {
	return r.Name == "" || !slices.Contains([]string{"Service", "ServiceEntry", "Gateway", "GatewayClass"}, r.Kind)
}
