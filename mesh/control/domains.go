package control

import (
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/mesh/policyserver"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust"
)

// trustDomains returns the local trust domains and their aliases, the current one first.
func (c *Controller) trustDomains() []string {
	return policyserver.LocalDomains(c.env.Authority.Document(), c.env.Domain, c.env.Aliases)
}

// ztunnelDomain returns the trust domain of all ambient workloads.
//
// ztunnel accepts only peers of its own trust domain, so a migration moves all of them at once. That happens when every
// identity is issued in the new trust domain, and not while only a share of them is.
func ztunnelDomain(doc *document.Document, td trust.Domain) string {
	current := doc.CurrentDomain(td).String()
	r := doc.Rotating(td)
	if r == nil || r.Migration == nil || !r.HasSigned() {
		return current
	}
	onlyAShare := r.Phase == document.PhaseIssue && r.Migration.Share < phases.All
	if onlyAShare {
		return current
	}
	return r.Migration.To // after a rollback, the original trust domain
}
