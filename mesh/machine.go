package mesh

// MachineLabel on a WorkloadEntry names the enrolled machine that it describes. The default is the entry's name.
const MachineLabel = "chancery.dev/machine"

// MachinePodUID is the pod UID in the policy subscriptions of a machine. No node has such a pod, so a server that does
// not look up WorkloadEntries ignores the subscription, instead of answering for a workload without labels.
const MachinePodUID = "machine"

// NotInMeshRejecter is the ProxyRejection.by with which an agent reports a workload whose policy set is the result of
// policy.NotInMesh.
const NotInMeshRejecter = "the server"
