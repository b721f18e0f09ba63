package health

// sharingEntries are the findings about what the clusters of a fleet have in common.
var sharingEntries = []Entry{
	{"federation.uninherited", warns,
		"This cluster does not use the parent's bundle of a federated trust domain. It may reject that domain's " +
			"workloads, or trust a root that the domain has withdrawn.",
		"Fix the stated cause. If the cluster has imported a bundle of its own, `chancery trust forget DOMAIN` there " +
			"replaces it by the parent's."},
	{"downstream.machine-id", warns,
		"Machines in different clusters have the same SPIFFE ID. Each gets the other's access, and revoking the ID " +
			"locks out both.",
		"Run `chancery machine evict NAME` in one cluster, and enroll that machine under another name or path. For an " +
			"identity that machines should share, use a registration."},
	{"downstream.uncompared", warns,
		"The parent has no room for the machine IDs of a cluster, and so would not notice one that is used twice.",
		"Remove unused machines, for example with `machines.purgeAfter`. Otherwise give each cluster's machines a path " +
			"prefix of their own, so that no two IDs can be equal."},
}
