package why

import (
	"cmp"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/adminv1"
)

const fixAPIServer = "check the server's access to the Kubernetes API server with `chancery status`"

// FixRevoked returns the remedy for a revoked identity.
func FixRevoked(id string) string {
	return "if that is no longer intended, run `chancery restore " + id + "`, as an admin if an admin has revoked it"
}

// subjectCheck checks the pod or machine itself, and the identities that it should get.
type subjectCheck struct {
	report *Report
	in     *inspection

	unsure  bool // the pod fails its check, but may still have a usable certificate
	revoked bool // the subject's identity is revoked
}

// checkExists checks that the pod or machine exists, and reports whether further checks make sense.
func (s *subjectCheck) checkExists() bool {
	if s.in.Request.GetMachine() == "" {
		return s.checkPod()
	}
	if !slices.ContainsFunc(s.in.Answers, func(a *answer) bool { return a.GetMachine().GetEnrolled() }) {
		s.report.missing = true
		s.report.Add("machine", Problem, "check the name with `chancery machine list`, or enroll it with "+
			"`chancery join TOKEN`; a pod or a Deployment needs -n NAMESPACE",
			"it is not enrolled, or its enrollment expired or was evicted")
		return false
	}
	s.report.Add("machine", OK, "", "it is enrolled")
	return true
}

// checkPod checks that the pod exists, is live and is scheduled, and reports whether further checks make sense.
func (s *subjectCheck) checkPod() bool {
	p := s.in.pod()
	switch {
	case !p.GetWatched():
		s.report.Add("pod", Unknown, "give the cluster a kubeconfig, or inCluster: true, in the server's config",
			"the server does not watch the pods of cluster %s, so it knows only those that call it", p.GetCluster())
		return true
	case !p.GetFound() && p.GetLookupError() != "" && p.GetWatchError() != "":
		s.unsure = true
		s.report.Add("pod", Problem, fixAPIServer,
			"the server's pod watch is down (%s), and looking up the pod failed: %s",
			p.GetWatchError(), p.GetLookupError())
	case !p.GetFound() && p.GetLookupError() != "":
		s.report.Add("pod", Problem, fixAPIServer,
			"the server's watch has no such live pod, and looking it up failed: %s", p.GetLookupError())
	case !p.GetFound():
		s.report.missing = true
		s.report.Add("pod", Problem,
			"check the namespace, the name and the cluster; deployment/NAME needs -n NAMESPACE",
			"there is no such pod in cluster %s", p.GetCluster())
	case !p.GetLive() && (p.GetPhase() == "Succeeded" || p.GetPhase() == "Failed"):
		s.report.Add("pod", Problem, "ask about the pod that replaced it", "it has terminated (phase %s)", p.GetPhase())
	case !p.GetLive():
		s.unsure = true
		s.report.Add("pod", Problem, "check its node, or ask about the pod that replaced it",
			"it is no longer issued certificates: its deletion is overdue, or it is not pending or running (phase %s)",
			cmp.Or(p.GetPhase(), "unknown"))
	case p.GetNode() == "":
		s.report.Add("pod", Problem, "see its events with `kubectl describe pod`", "it is not scheduled to a node yet")
	default:
		s.checkWatches(p)
		return true
	}
	return false
}

// checkWatches reports a live pod, and each replica whose pod watch is down or has not seen the pod.
func (s *subjectCheck) checkWatches(p *adminv1.InspectedPod) {
	fix := ""
	if p.GetPhase() == "Pending" {
		fix = "if it does not start, see its events with `kubectl describe pod`"
	}
	s.report.Add("pod", OK, fix, "%s on node %s in cluster %s", strings.ToLower(cmp.Or(p.GetPhase(), "live")),
		p.GetNode(), p.GetCluster())
	for _, a := range s.in.Answers {
		switch seen := a.GetPod(); {
		case seen.GetWatchError() != "":
			s.report.Add("pod", Problem, fixAPIServer,
				"the pod watch%s is down, so node agents learn of no new pods: %s", s.in.on(a), seen.GetWatchError())
		case seen.GetWatched() && !seen.GetInWatch():
			s.report.AddBehind("pod", fixAPIServer, "the pod watch%s has not seen it yet", s.in.on(a))
		}
	}
}

// checkIdentity checks the expected SPIFFE ID and its revocation.
func (s *subjectCheck) checkIdentity() {
	var refused, migration string
	for _, a := range s.in.Answers {
		s.report.SPIFFEID = cmp.Or(s.report.SPIFFEID, a.GetSpiffeId())
		refused = cmp.Or(refused, a.GetIdentityError())
		migration = cmp.Or(migration, a.GetMigration())
		s.revoked = s.revoked || a.GetRevoked()
	}
	id := s.report.SPIFFEID
	p := s.in.pod()
	what := id
	if p.GetServiceAccount() != "" {
		what = "service account " + p.GetServiceAccount() + " gets " + id
	}
	if migration != "" {
		what += " at this stage of the migration from " + migration
	}
	switch {
	case p.GetAccountDeleted():
		s.report.Add("identity", Problem, "create the ServiceAccount again",
			"its service account %s was deleted", p.GetServiceAccount())
	case refused != "":
		s.report.Add("identity", Problem,
			"check the service account, the server's profile and `chancery rotate status`",
			"its identity cannot be issued: %s", refused)
	case id == "":
		s.report.Add("identity", Unknown, "", "its service account is not known")
	case p.GetAccountError() != "":
		s.report.Add("identity", Unknown, fixAPIServer, "%s, if it still exists: %s", what, p.GetAccountError())
	default:
		s.report.Add("identity", OK, "", "%s", what)
	}
	if s.revoked {
		s.report.Add("revocation", Problem, FixRevoked(id), "%s is revoked", id)
	} else if id != "" {
		s.report.Add("revocation", OK, "", "the identity is not revoked")
	}
}

// checkPodIDs names the IDs from ClusterSPIFFEIDs, and checks that the pod may have them.
func (s *subjectCheck) checkPodIDs() {
	for _, x := range s.in.pod().GetIds() {
		id := cmp.Or(x.GetSpiffeId(), "an ID")
		switch {
		case x.GetError() != "":
			s.report.Add("identity", Problem, "correct the object or the pod; see docs/move-in/spire.md#move-pods",
				"ClusterSPIFFEID %s cannot give it %s: %s", x.GetObject(), id, x.GetError())
		case x.GetRevoked():
			s.report.Add("revocation", Problem, FixRevoked(id), "%s of ClusterSPIFFEID %s is revoked", id,
				x.GetObject())
		default:
			s.report.Add("identity", OK, "", "ClusterSPIFFEID %s gives it %s", x.GetObject(), id)
		}
	}
}

// checkVolumes reports the mistakes in the pod's use of the CSI driver's volumes, and of the annotation for reloads.
func (s *subjectCheck) checkVolumes() {
	for _, mistake := range s.in.pod().GetVolumeMistakes() {
		problem, fix, _ := strings.CutLast(mistake, "; ")
		if strings.HasPrefix(problem, "annotation ") { // it costs no identity, so it must not pass for the cause
			s.report.Add("reload", Note, fix, "%s", problem)
		} else {
			s.report.Add("volume", Problem, fix, "%s", problem)
		}
	}
}

// checkNames reports the DNS names that the pod asks for, and is denied.
func (s *subjectCheck) checkNames() {
	for _, d := range s.in.pod().GetDeniedNames() {
		s.report.Add("names", Problem, d.GetRemedy(), "its SVIDs lack a DNS name: %s", d.GetDetail())
	}
}
