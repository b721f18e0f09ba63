package why

import (
	"cmp"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

const fixAPIServer = "check the server's access to the Kubernetes API server with `chancery status`"

// pod returns the best description of the pod: one that the API server confirmed, if there is any.
func (d *diagnosis) pod() *adminv1.InspectedPod {
	for _, a := range d.Answers {
		if p := a.GetPod(); p.GetWatched() && p.GetLookupError() == "" {
			return p
		}
	}
	return d.Answers[0].GetPod()
}

// checkSubject checks that the pod or machine exists, and reports whether further checks make sense.
func (d *diagnosis) checkSubject() bool {
	if d.Request.GetMachine() == "" {
		return d.checkPod()
	}
	if !slices.ContainsFunc(d.Answers, func(a *answer) bool { return a.GetMachine().GetEnrolled() }) {
		d.report.missing = true
		d.add("machine", Problem, "check the name with `chancery machine list`, or enroll it with "+
			"`chancery join TOKEN`; a pod or a Deployment needs -n NAMESPACE",
			"it is not enrolled, or its enrollment expired or was evicted")
		return false
	}
	d.add("machine", OK, "", "it is enrolled")
	return true
}

// checkPod checks that the pod exists, is live and is scheduled, and reports whether further checks make sense.
func (d *diagnosis) checkPod() bool {
	p := d.pod()
	switch {
	case !p.GetWatched():
		d.add("pod", Unknown, "give the cluster a kubeconfig, or inCluster: true, in the server's config",
			"the server does not watch the pods of cluster %s, so it knows only those that call it", p.GetCluster())
		return true
	case !p.GetFound() && p.GetLookupError() != "" && p.GetWatchError() != "":
		d.unsure = true
		d.add("pod", Problem, fixAPIServer, "the server's pod watch is down (%s), and looking up the pod failed: %s",
			p.GetWatchError(), p.GetLookupError())
	case !p.GetFound() && p.GetLookupError() != "":
		d.add("pod", Problem, fixAPIServer, "the server's watch has no such live pod, and looking it up failed: %s",
			p.GetLookupError())
	case !p.GetFound():
		d.report.missing = true
		d.add("pod", Problem, "check the namespace, the name and the cluster; deployment/NAME needs -n NAMESPACE",
			"there is no such pod in cluster %s", p.GetCluster())
	case !p.GetLive() && (p.GetPhase() == "Succeeded" || p.GetPhase() == "Failed"):
		d.add("pod", Problem, "ask about the pod that replaced it", "it has terminated (phase %s)", p.GetPhase())
	case !p.GetLive():
		d.unsure = true
		d.add("pod", Problem, "check its node, or ask about the pod that replaced it",
			"it is no longer issued certificates: its deletion is overdue, or it is not pending or running (phase %s)",
			cmp.Or(p.GetPhase(), "unknown"))
	case p.GetNode() == "":
		d.add("pod", Problem, "see its events with `kubectl describe pod`", "it is not scheduled to a node yet")
	default:
		d.checkWatches(p)
		return true
	}
	return false
}

// checkWatches reports a live pod, and each replica whose pod watch is down or has not seen the pod.
func (d *diagnosis) checkWatches(p *adminv1.InspectedPod) {
	fix := ""
	if p.GetPhase() == "Pending" {
		fix = "if it does not start, see its events with `kubectl describe pod`"
	}
	d.add("pod", OK, fix, "%s on node %s in cluster %s", strings.ToLower(cmp.Or(p.GetPhase(), "live")), p.GetNode(),
		p.GetCluster())
	for _, a := range d.Answers {
		switch seen := a.GetPod(); {
		case seen.GetWatchError() != "":
			d.add("pod", Problem, fixAPIServer, "the pod watch%s is down, so node agents learn of no new pods: %s",
				d.on(a), seen.GetWatchError())
		case seen.GetWatched() && !seen.GetInWatch():
			d.behind("pod", fixAPIServer, "the pod watch%s has not seen it yet", d.on(a))
		}
	}
}

// checkIdentity checks the expected SPIFFE ID and its revocation.
func (d *diagnosis) checkIdentity() {
	var refused, migration string
	for _, a := range d.Answers {
		d.report.SPIFFEID = cmp.Or(d.report.SPIFFEID, a.GetSpiffeId())
		refused = cmp.Or(refused, a.GetIdentityError())
		migration = cmp.Or(migration, a.GetMigration())
		d.revoked = d.revoked || a.GetRevoked()
	}
	id := d.report.SPIFFEID
	p := d.pod()
	what := id
	if p.GetServiceAccount() != "" {
		what = "service account " + p.GetServiceAccount() + " gets " + id
	}
	if migration != "" {
		what += " at this stage of the migration from " + migration
	}
	switch {
	case p.GetAccountDeleted():
		d.add("identity", Problem, "create the ServiceAccount again",
			"its service account %s was deleted", p.GetServiceAccount())
	case refused != "":
		d.add("identity", Problem, "check the service account, the server's profile and `chancery rotate status`",
			"its identity cannot be issued: %s", refused)
	case id == "":
		d.add("identity", Unknown, "", "its service account is not known")
	case p.GetAccountError() != "":
		d.add("identity", Unknown, fixAPIServer, "%s, if it still exists: %s", what, p.GetAccountError())
	default:
		d.add("identity", OK, "", "%s", what)
	}
	if d.revoked {
		d.add("revocation", Problem, fixRevoked(id), "%s is revoked", id)
	} else if id != "" {
		d.add("revocation", OK, "", "the identity is not revoked")
	}
}

// checkPodIDs names the IDs from ClusterSPIFFEIDs, and checks that the pod may have them.
func (d *diagnosis) checkPodIDs() {
	for _, x := range d.pod().GetIds() {
		id := cmp.Or(x.GetSpiffeId(), "an ID")
		switch {
		case x.GetError() != "":
			d.add("identity", Problem, "correct the object or the pod; see docs/move-in/spire.md#move-pods",
				"ClusterSPIFFEID %s cannot give it %s: %s", x.GetObject(), id, x.GetError())
		case x.GetRevoked():
			d.add("revocation", Problem, fixRevoked(id), "%s of ClusterSPIFFEID %s is revoked", id, x.GetObject())
		default:
			d.add("identity", OK, "", "ClusterSPIFFEID %s gives it %s", x.GetObject(), id)
		}
	}
}

// checkVolumes reports the mistakes in the pod's use of the CSI driver's volumes.
func (d *diagnosis) checkVolumes() {
	for _, mistake := range d.pod().GetVolumeMistakes() {
		problem, fix, _ := strings.CutLast(mistake, "; ")
		d.add("volume", Problem, fix, "%s", problem)
	}
}

// checkServers checks that some replica can issue. One is enough, because callers fail over to it.
func (d *diagnosis) checkServers() {
	ready := collect.Count(d.Answers, func(a *adminv1.InspectWorkloadResponse) bool { return a.GetNotReady() == "" })
	status := Note
	switch {
	case ready > 0 && len(d.Answers) > 1:
		d.add("server", OK, "", "%d of %s can issue certificates", ready, text.Count(len(d.Answers), "replica"))
	case ready > 0:
		d.add("server", OK, "", "it can issue certificates")
	case d.partial():
		status = Unknown
	default:
		status = Problem
	}
	for _, a := range d.Answers {
		if why := a.GetNotReady(); why != "" {
			d.add("server", status, "run `chancery status`", "the server%s cannot issue: %s", d.on(a), why)
		}
	}
}
