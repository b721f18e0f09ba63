package parse

// MaxExportedPods is the number of watched pods at which a server truncates its policy export.
const MaxExportedPods = 20_000

// Headers of the call ExportPolicies. A request with ClusterHeader gets only that cluster's objects and workloads. The
// response then has InheritsHeader if those workloads also inherit restrictions from other clusters. To get the objects
// of all clusters, the caller makes a second request without ClusterHeader.
const (
	ClusterHeader  = "clusterid"
	InheritsHeader = "chancery-inherits"
)

// ClustersDiffer starts the source error of an export that merges different objects of several clusters.
const ClustersDiffer = "this view merges the policies of several clusters, which differ: "
