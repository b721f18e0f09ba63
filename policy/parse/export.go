package parse

// MaxExportedPods is the number of watched pods at which a server truncates its policy export.
const MaxExportedPods = 20_000

// A call of ExportPolicies with ClusterHeader gets only that cluster's objects and workloads. The response then has
// InheritsHeader if these also inherit the restrictions among the objects that a call without it gets.
const (
	ClusterHeader  = "clusterid"
	InheritsHeader = "chancery-inherits"
)

// ClustersDiffer starts the source error of an export that merges different objects of several clusters.
const ClustersDiffer = "this view merges the policies of several clusters, which differ: "
