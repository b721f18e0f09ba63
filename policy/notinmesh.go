package policy

// kindNotInMesh is the kind in the reference of the denial that NotInMesh returns.
const kindNotInMesh = "NotInMesh"

// NotInMesh returns the policies of a machine's workload that has no registration or no usable WorkloadEntry. They deny
// everything, and reveal nothing about the namespace.
func NotInMesh(namespace, account, why string) *Set {
	denial := OverLimit(namespace, why)
	denial.Ref.Kind = kindNotInMesh
	denial.Ref.Name = account
	set := &Set{Generation: 1, Workload: Workload{Namespace: namespace, ServiceAccount: account}}
	return set.Denying(denial)
}

// WhyNotInMesh returns the reason of a result of NotInMesh, and "" for any other set or nil.
func WhyNotInMesh(set *Set) string { return whyReplaced(set, kindNotInMesh) }
