package policyserver

import (
	"slices"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/percluster"
	"github.com/chancery-project/chancery/trust"
)

const sourceRevocations = "revocations"

// revocationPolicy keeps a mesh-wide DENY policy for the revoked identities, because Envoy's SPIFFE validator ignores
// CRLs. Package inbound reads it too, for Linkerd's proxies. It is not safe for concurrent use.
type revocationPolicy struct {
	attachers *percluster.Attachers
	domain    trust.Domain
	root      string         // the root namespace
	denied    []policy.Value // the principals of the current policy
}

// update makes the policy deny the identities that a document revokes.
func (p *revocationPolicy) update(doc *document.Document) {
	state := doc.Of(p.domain)
	if state == nil {
		return
	}
	var principals []policy.Value
	for _, r := range state.Revocations {
		if r.SPIFFEID != "" && r.Restored == nil { // trust domain aliases are expanded later
			principal := doc.CurrentDomain(p.domain).String() + document.IdentityPath(r.SPIFFEID)
			principals = append(principals, policy.StringValue(principal))
		}
	}
	if slices.Equal(principals, p.denied) {
		return
	}
	revokedRef := policy.Ref{Kind: "AuthorizationPolicy", Namespace: p.root, Name: enforcement.RevokedPolicy}
	p.denied = principals
	if len(principals) == 0 {
		p.attachers.Drop(sourceRevocations, revokedRef)
		return
	}
	rule := policy.Rule{From: []policy.Clause{{{Field: policy.FieldPrincipal, Values: principals}}}}
	p.attachers.Put(sourceRevocations, policy.Object{
		Ref: revokedRef, Source: sourceRevocations, Authorization: &policy.Authorization{
			Ref: revokedRef, Action: policy.Deny, Rules: []policy.Rule{rule},
		},
	})
}
