package control

import (
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust"
)

// ztunnelDomain returns the trust domain of all ambient workloads.
//
// ztunnel accepts peers of its own domain only, so all of them switch at once. In a migration's phase issue, node
// agents can get either domain, and the switch comes when the share covers all identities.
func ztunnelDomain(doc *document.Document, td trust.Domain) string {
	r := doc.Rotating(td)
	migrates := r != nil && r.Migration != nil && r.HasSigned()
	if migrates && (r.Phase != document.PhaseIssue || r.Migration.Share >= phases.All) {
		return r.Migration.To // after a rollback, the original domain
	}
	return doc.CurrentDomain(td).String()
}
