package control

import (
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/stages"
	"github.com/chancery-project/chancery/trust"
)

// ZtunnelDomain returns `mesh.ztunnel.trustDomain`, which each replica reports to the others.
func (s *Settings) ZtunnelDomain() string {
	if s == nil || s.config.Ztunnel == nil {
		return ""
	}
	return s.config.Ztunnel.TrustDomain
}

// ztunnelDomain returns the trust domain of all ambient workloads, and why that is not the configured one, if any.
//
// ztunnel accepts peers of its own domain only, so all replicas must choose the same. There is a choice only in a
// migration's phase issue, when node agents can get either domain. The share then decides, unless the replicas agree on
// a configured domain.
func ztunnelDomain(
	doc *document.Document, td trust.Domain, configured string, others []board.Note,
) (name, ignored string) {
	name = doc.Present(td).String()
	ignored = "the CA does not issue identities in " + configured
	switch r := doc.Rotating(td); {
	case r == nil || r.Migration == nil || !r.HasSigned():
	case r.Phase != document.PhaseIssue:
		name = r.Migration.To // after a rollback, the original domain
	default:
		differs, older := compareReplicas(doc, configured, others)
		if r.Migration.Share >= stages.All && !older { // 0.3.0 ignores the share
			name = r.Migration.To
		}
		if configured == r.Migration.From || configured == r.Migration.To {
			if ignored = fmt.Sprintf("replica %s does not have the same value", differs); differs == "" {
				name = configured
			}
		}
	}
	if configured == "" || configured == name {
		ignored = ""
	}
	return name, ignored
}

// compareReplicas names a live replica with another configured domain, and reports whether one runs 0.3.0 or earlier.
// Those do not report their value, and an upgrade does not change it.
func compareReplicas(doc *document.Document, configured string, others []board.Note) (differs string, older bool) {
	live := doc.Live()
	for _, n := range others {
		switch {
		case !slices.ContainsFunc(live, func(l document.LogState) bool { return l.Replica == n.Replica }):
		case n.Format <= document.FollowedFormat:
			older = true
		case n.Evidence.ZtunnelDomain != configured:
			differs = n.Replica
		}
	}
	return differs, older
}
