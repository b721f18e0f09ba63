package fleet

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/text"
)

// lagAfter is how long a downstream server has to follow a change, before that is a finding.
const lagAfter = time.Minute

// Problems returns the findings about the downstream servers.
func (s *Service) Problems() []health.Finding {
	now := time.Now()
	clusters := status.MergeClusters([][]*adminv1.DownstreamCluster{s.List()}, false, now)
	return slices.Concat(status.JudgeClusters(clusters, now), s.copyProblems(now), s.signerProblems(now),
		s.machineProblems(now))
}

// hasOtherRoots reports whether a server's report shows that it signs under another root than the parent, or trusts a
// root that the parent does not. During a root rotation such differences are normal, and the gates judge them. Only
// signing under a root that the parent does not list counts then.
func hasOtherRoots(s *document.DomainState, r *document.Report) bool {
	signing := s.Authorities.Get(document.KindRoot, r.Signing)
	if s.Rotation != nil && s.Rotation.Kind == document.KindRoot {
		return signing == nil
	}
	return signing == nil || signing.State != document.StateActive ||
		slices.ContainsFunc(r.Roots, func(id string) bool { return s.Authorities.Get(document.KindRoot, id) == nil })
}

// lagOf describes the most serious change that a server should have followed by now, but has not. It returns the zero
// Lag if there is none.
func lagOf(s *document.DomainState, x *document.DownstreamServer, now time.Time) status.Lag {
	if x.Report == nil {
		return status.Lag{}
	}
	r := s.Rotation
	overdue := func(since time.Time) bool { return now.Sub(since) > lagAfter }
	for _, id := range x.Report.Roots {
		removedAsStolen := s.Authorities.Get(document.KindRoot, id) == nil && s.Taints().Ever()[string(document.KindRoot)+id] != nil
		if removedAsStolen && (r == nil || overdue(r.Since)) {
			return status.Lag{
				Problem: "still trusted the compromised root " + id + " when it last reported", Critical: true,
			}
		}
	}
	if id := x.Report.Signing; id != "" && s.Authorities.Get(document.KindRoot, id) == nil { // its calls to this CA's workloads fail
		return status.Lag{Problem: "signed under root " + id + ", which this CA does not list, when it last reported"}
	}
	for i := range s.Revocations {
		if v := &s.Revocations[i]; v.Version > x.Applied() && overdue(v.Time) {
			return status.Lag{Problem: "has not confirmed the revocation of " + text.Time(v.Time)}
		}
	}
	justRotated := len(s.Past) > 0 && !overdue(s.Past[0].Ended)
	switch {
	// The phase issue is exempt. There, changing the share of the new trust domain raises r.Version but keeps r.Since,
	// so the server would at once seem overdue.
	case r != nil && r.Version > x.Applied() && overdue(r.Since) && r.Phase != document.PhaseIssue:
		return status.Lag{Problem: "has not confirmed phase " + string(r.Phase) + ", begun at " + text.Time(r.Since)}
	case x.Report.Signing != "" && hasOtherRoots(s, x.Report) && !justRotated:
		return status.Lag{Problem: "has other roots than this CA"}
	}
	return status.Lag{}
}
