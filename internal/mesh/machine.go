package mesh

import "github.com/chancery-project/chancery/policy"

// MachineLabel on a WorkloadEntry names the enrolled machine that it describes. The default is the entry's name.
const MachineLabel = "chancery.dev/machine"

// MachinePodUID is the pod UID in the policy subscriptions of a machine. No node has such a pod, so a server that does
// not look up WorkloadEntries ignores the subscription, instead of answering for a workload without labels.
const MachinePodUID = "machine"

// kindNotInMesh is the kind in the reference of the denial that NotInMesh returns.
const kindNotInMesh = "NotInMesh"

// NotInMesh returns the policies of a machine's workload that has no registration or no usable WorkloadEntry. They deny
// everything, and reveal nothing about the namespace.
func NotInMesh(namespace, account, why string) *policy.Set {
	denial := policy.OverLimit(namespace, why)
	denial.Ref.Kind, denial.Ref.Name = kindNotInMesh, account
	set := &policy.Set{Generation: 1, Workload: policy.Workload{Namespace: namespace, ServiceAccount: account}}
	return set.Denying(denial)
}

// WhyNotInMesh returns the reason of a result of NotInMesh, and "" for any other set or nil.
func WhyNotInMesh(set *policy.Set) string {
	if set == nil || len(set.Authorizations) != 1 || set.Authorizations[0].Ref.Kind != kindNotInMesh {
		return ""
	}
	return set.Authorizations[0].Broken
}
