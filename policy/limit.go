package policy

// KindLimit is the Ref.Kind of the denial that stands in for policies which exceed a limit.
const KindLimit = "PolicyLimit"

// OverLimit returns the denial for a workload whose policies exceed a limit of its namespace.
func OverLimit(namespace, why string) *Authorization {
	return &Authorization{
		Ref: Ref{Kind: KindLimit, Namespace: namespace, Name: "exceeded"}, Action: Deny, Broken: why,
		// With a reference, ztunnel applies it to the workloads that name it, and not to the whole namespace.
		Target: Target{Namespace: namespace, Refs: []TargetRef{{}}},
	}
}

// Denying returns a set for the same workload in which a denial replaces all policies, for every kind of enforcer.
func (s *Set) Denying(denial *Authorization) *Set {
	return &Set{
		Generation: s.Generation, Workload: s.Workload, Mesh: s.Mesh,
		Authorizations: []*Authorization{denial}, Peer: PeerModes{Mode: Strict},
		Ports: []PortPolicy{{Ref: Default("deny"), Routes: []*Route{defaultRoute}, Broken: denial.Broken}},
	}
}

// whyReplaced returns the reason if a denial of this kind has replaced a set's policies, and otherwise "".
func whyReplaced(set *Set, kind string) string {
	if set == nil || len(set.Authorizations) != 1 || set.Authorizations[0].Ref.Kind != kind {
		return ""
	}
	return set.Authorizations[0].Broken
}
