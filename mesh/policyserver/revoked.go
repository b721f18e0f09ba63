package policyserver

import (
	"slices"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/policy"
)

const sourceRevocations = "revocations"

// denyRevoked keeps a mesh-wide DENY policy for the revoked identities, because Envoy's SPIFFE validator ignores CRLs.
// Package inbound reads it too, for Linkerd's proxies.
func (d *Controller) denyRevoked() {
	doc := d.env.Authority.Document()
	state := doc.Of(d.env.Domain)
	if state == nil {
		return
	}
	var principals []policy.Value
	for _, r := range state.Revocations {
		if r.SPIFFEID != "" && r.Restored == nil { // trust domain aliases are expanded later
			principal := doc.CurrentDomain(d.env.Domain).String() + document.IdentityPath(r.SPIFFEID)
			principals = append(principals, policy.StringValue(principal))
		}
	}
	if slices.Equal(principals, d.denied) {
		return
	}
	revokedRef := policy.Ref{Kind: "AuthorizationPolicy", Namespace: d.mesh.root, Name: enforcement.RevokedPolicy}
	d.denied = principals
	if len(principals) == 0 {
		d.views.Drop(sourceRevocations, revokedRef)
		return
	}
	rule := policy.Rule{From: []policy.Clause{{{Field: policy.FieldPrincipal, Values: principals}}}}
	d.views.Put(sourceRevocations, policy.Object{
		Ref: revokedRef, Source: sourceRevocations, Authorization: &policy.Authorization{
			Ref: revokedRef, Action: policy.Deny, Rules: []policy.Rule{rule},
		},
	})
}
