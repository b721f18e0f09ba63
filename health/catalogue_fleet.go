package health

import "github.com/chancery-project/chancery/ca/advice"

// fleetEntries are the findings about a parent CA and the clusters that follow it.
var fleetEntries = []Entry{
	{"parent.unfollowed", both,
		"This server misses its parent's rotations and revocations. It issues until its issuer expires. Critical if " +
			"it receives the parent's state and cannot apply it.",
		"Fix the stated cause: the route, the token, `parent.chancery.bundleKey`, or `issuers` at the parent. The " +
			"server then catches up by itself. If the parent was recovered from a theft without a ticket, this " +
			"server trusts the thief until it has the new pin (docs/clusters/downstream.md#a-stolen-bundle-key)."},
	{"parent.other-root", warns,
		"The parent's workloads, and the clusters that have caught up with it, reject this cluster's certificates.",
		"This server rotates to the parent's root by itself; `chancery rotate status` shows what it waits for. If it " +
			"also reports `parent.unfollowed`, fix that first."},
	{"downstream.intermediate", both,
		"Under an external root, this CA's issuer signs those of the clusters. Without a fit one, they cannot renew, " +
			"and stop when their issuers expire. Critical if a cluster has an issuer.",
		"Get the stated certificate from the root's CA. With `parent` in the config, the server asks for it by itself. " +
			"Or move to a root of this CA with `chancery rotate start --root --new-root generate`."},
	{"downstream.silent", both,
		"A cluster that has an issuer misses revocations, and holds root rotations until that issuer expires. " +
			"Critical once it has. A cluster that never had an issuer holds nothing.",
		"Run `chancery status` in that cluster, or finish its installation. If it is gone for good, run " +
			"`chancery downstream forget NAME`."},
	{"downstream.lagging", both,
		"The cluster may accept revoked certificates or a removed root, and calls between it and the others may " +
			"fail. Critical if that root is compromised.",
		"Run `chancery status` and `chancery rotate status` in that cluster. It catches up by itself if it can " +
			"reach this CA. If this CA was restored from before a compromise, the clusters refuse its root: replace it."},
	{"downstream.duplicate", warns,
		"A copy of a cluster's CA, such as a restored backup, runs beside the original. Both can issue certificates, " +
			"and this CA cannot tell whose reports to believe.",
		advice.StopCopy + " Run `chancery downstream add NAME --server HOST:PORT --stolen`, which cannot be undone " +
			"(docs/clusters/downstream.md#a-clusters-stolen-keys)."},
	{"downstream.unhealthy", both,
		"The cluster has findings of its own, with this severity. The quoted text comes from that cluster.",
		"`chancery downstream list` shows the findings, and `chancery status` in that cluster their remedies."},
	{"downstream.crl", warns,
		"The other clusters keep the issuer's previous CRL, and accept the revoked certificates that it lacks. " +
			"Without any CRL, they reject all of its certificates while something is revoked.",
		"If two CAs report under its name, follow only `downstream.duplicate`: a planned rotation would include the " +
			"copy. If the certificates do not fit, or their issuer is lost, replace the root with " +
			"`chancery rotate start --root --now`."},
	{"downstream.forgotten", warns,
		"Only a cluster's own CA can put its certificates on a CRL. Every cluster accepts the revoked certificates of " +
			"a forgotten one until its issuer expires.",
		"Replace the root with `chancery rotate start --root --now`. If the cluster still runs and its keys are " +
			"safe, letting it return is enough; `chancery status` prints both commands for this CA."},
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
