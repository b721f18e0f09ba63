package linkerd

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// maxExamples is how many workloads a status names.
const maxExamples = 5

// review collects the objects' statuses.
type review struct {
	*Resolver
	statuses map[policy.Ref]*policy.Status
	// shadowed has, for a Server, an older one that takes one of its ports.
	shadowed map[policy.Ref]policy.Ref
}

// Review returns the status of every object: the workloads that it applies to, its unresolved references and its
// warnings.
func (r *Resolver) Review(workloads []*policy.Workload) map[policy.Ref]*policy.Status {
	v := &review{Resolver: r, statuses: map[policy.Ref]*policy.Status{}, shadowed: map[policy.Ref]policy.Ref{}}
	for _, ns := range r.namespaces {
		for ref := range ns.specs {
			v.statuses[ref] = &policy.Status{Ref: ref}
		}
	}
	// Workloads with the same Servers and targets use the same objects, which are then visited once.
	groups := map[string][]*policy.Workload{}
	for _, w := range workloads {
		if r.namespaces[w.Namespace] != nil {
			key := v.signature(w)
			groups[key] = append(groups[key], w)
		}
	}
	for _, group := range groups {
		v.attach(group)
	}
	for ref, s := range v.statuses {
		v.check(r.compiled(ref.Namespace), r.spec(ref), s)
	}
	return v.statuses
}

// signature returns a key of the objects that apply to a workload, and records which Servers lose to others on it.
func (v *review) signature(w *policy.Workload) string {
	c := v.compiled(w.Namespace)
	key, _ := v.targets(c, w, cmp.Or(w.Pod, &policy.Pod{}))
	signature := fmt.Sprint(w.Namespace, key.account, key.owner, key.replicaSet, w.Pod == nil)
	selecting := c.selecting(w)
	chosen, _ := choose(selecting, w.Pod)
	for _, s := range selecting {
		for _, port := range s.ports(w.Pod) {
			if winner := chosen[port]; winner == s {
				signature += " " + s.Ref.Name
			} else if recorded, ok := v.shadowed[s.Ref]; port != 0 && (!ok || winner.Ref.Name < recorded.Name) {
				v.shadowed[s.Ref] = winner.Ref
			}
		}
	}
	return signature
}

// attach counts a group of workloads for each object that applies to them.
func (v *review) attach(group []*policy.Workload) {
	used := map[policy.Ref]bool{namespaceRef(group[0].Namespace): true}
	seen := map[**policy.Grant]bool{} // ports share lists
	use := func(grants []*policy.Grant) {
		if len(grants) == 0 || seen[&grants[0]] {
			return
		}
		seen[&grants[0]] = true
		for _, g := range grants {
			used[g.Ref] = true
			if a, ok := v.spec(g.Ref).(*Authorization); ok {
				for _, ref := range a.Required {
					used[ref] = true
				}
			}
		}
	}
	for _, p := range v.Ports(group[0]) {
		used[p.Ref] = true
		use(p.Grants)
		for _, route := range p.Routes {
			used[route.Ref] = true
			use(route.Grants)
		}
	}
	names := firstNames(collect.Map(group, (*policy.Workload).String))
	for ref := range used {
		if s := v.statuses[ref]; s != nil {
			s.Attached += len(group)
			s.Examples = firstNames(slices.Concat(s.Examples, names))
		}
	}
}

func firstNames(names []string) []string {
	slices.Sort(names)
	return names[:min(len(names), maxExamples)]
}

// check adds an object's unresolved references and warnings.
func (v *review) check(c *compiled, spec any, s *policy.Status) {
	missing := func(field string, ref policy.Ref) bool {
		if v.spec(ref) != nil {
			return false
		}
		s.Unresolved = append(s.Unresolved, policy.Problem{Field: field, Message: ref.String() + " does not exist"})
		return true
	}
	warn := func(field, format string, args ...any) {
		s.Warnings = append(s.Warnings, policy.Problem{Field: field, Message: fmt.Sprintf(format, args...)})
	}
	server := func(name string) policy.Ref {
		return policy.Ref{Group: Group, Kind: KindServer, Namespace: s.Ref.Namespace, Name: name}
	}
	if c.closed != "" {
		s.Unresolved = []policy.Problem{{Message: c.closed}}
		return
	}
	switch spec := spec.(type) {
	case *Server:
		if older, ok := v.shadowed[s.Ref]; ok {
			warn("spec.port", "ignored where %s selects the same port, because that is older or first by name", older)
		}
	case *Authorization:
		s.Unresolved = slices.Clone(c.unresolved[s.Ref])
		if !spec.Invalid && s.Unresolved == nil && c.grants[s.Ref] == nil {
			warn(requiredField, "no client satisfies all of them, so the policy grants nothing; to admit the clients "+
				"of any of them, use one policy for each")
		}
		switch k := kindOf(spec.Target); {
		case k == policy.Ref{}, slices.Contains(extendedKinds, k):
		case k == kindNamespace:
			if len(c.byName) == 0 && !v.settings.NamespaceWide {
				warn("spec.targetRef", "no matching Server: the policy applies to the namespace's Servers, and there "+
					"are none; add one, or set linkerd.namespaceWide")
			}
		default:
			missing("spec.targetRef", spec.Target)
		}
	case *ServerAuthorization:
		if spec.Server != "" {
			missing("spec.server.name", server(spec.Server))
		} else if spec.Servers != nil && len(c.selectedBy(spec)) == 0 {
			warn("spec.server.selector", "no matching Server")
		}
	case *Route:
		for _, p := range spec.Parents {
			switch field := index("spec.parentRefs", p.Index); {
			case missing(field, server(p.Server)):
			case !carries(c.byName[p.Server].Protocol, s.Ref.Kind):
				warn(field, "ignored: the proxyProtocol of %s is %s, which uses no %s", server(p.Server),
					cmp.Or(c.byName[p.Server].Protocol, "unknown"), s.Ref.Kind)
			case !p.Accepted && spec.Broken == "":
				warn(field, "not attached: the route's status does not accept it for this Server")
			}
		}
	}
}
