package document

import (
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// Parent is the state of the parent CA that a downstream server follows. Its JSON form is also its wire form.
type Parent struct {
	Version uint64 `json:"version"` // of the parent's document; it only grows under one pin
	// Revision is the last version of the parent's document whose change needs an acknowledgment; see Report.Applied.
	Revision uint64 `json:"revision,omitempty"`

	Roots    []ParentRoot    `json:"roots"`
	Active   string          `json:"active"`            // ID of the root that signs
	Tainted  []string        `json:"tainted,omitempty"` // IDs of the compromised roots, also of removed ones
	Former   []string        `json:"former,omitempty"`  // trust domains
	Rotation *ParentRotation `json:"rotation,omitempty"`
	// Readmitted has the IDs of the roots whose taints an admin has lifted.
	Readmitted []string `json:"readmitted,omitempty"`
	// CrossSigned has the cross-certificates of the roots.
	CrossSigned []CrossSigned `json:"crossSigned,omitempty"`

	// CRLs are those of all other CAs under the roots. Pending lists the issuers whose CRL some cluster still lacks,
	// and Withheld the reasons why the set is incomplete, in which case proxies must get no CRL.
	CRLs     []IssuerCRL `json:"crls,omitempty"`
	Pending  []string    `json:"pending,omitempty"`
	Withheld []string    `json:"withheld,omitempty"`
	// RootCRLs are the CRLs of the roots, which Istio's sidecars need too. In each, Until equals Next. Gaps lists the
	// reasons why some CA may sign with an issuer that has no entry in CRLs.
	RootCRLs []IssuerCRL `json:"rootCRLs,omitempty"`
	Gaps     []string    `json:"gaps,omitempty"`

	// JWTKeys are those of the parent and of the clusters that share theirs, by cluster. JWTIssuer is the parent's OIDC
	// issuer, and JWTLead how long the readers of its endpoints need for a new key.
	JWTKeys   []SharedJWTKey `json:"jwtKeys,omitempty"`
	JWTIssuer string         `json:"jwtIssuer,omitempty"`
	JWTLead   time.Duration  `json:"jwtLead,omitempty"`
	// Pins has the CA pin of each cluster that exchanges global Services, by name.
	Pins map[string]string `json:"pins,omitempty"`

	// The downstream server sets the fields below.

	Pin      string   `json:"pin,omitempty"`      // the parent's CA pin, from the config
	Replaced []string `json:"replaced,omitempty"` // pins that were declared stolen, and are never accepted again
	Stored   uint64   `json:"stored,omitempty"`   // the version of this document that first had Revision
	Revoked  []string `json:"revoked,omitempty"`  // IDs of the parent's revocations that deny an identity now
	// Keys is what the parent's key history has added to Pin, if anything.
	Keys endorsement.Trust `json:"keys,omitzero"`
}

// Overrules reports whether the parent's recovery key has replaced its bundle key since an earlier state, which may be
// nil. The earlier state may then have come from a thief.
func (p *Parent) Overrules(before *Parent) bool {
	return before != nil && p.Keys.Epoch > before.Keys.Epoch && p.Pin == before.Pin
}

// ParentRoot is a root in the parent's bundle.
type ParentRoot struct {
	ID          string `json:"id"`
	Certificate []byte `json:"certificate"`
	Domain      string `json:"domain"`
	SVIDKeyType string `json:"svidKeyType,omitempty"`
	// Signer is the ID of the intermediate that signs the clusters' issuers, or NoSigner. It is empty if the root does.
	// SignerExpiry is when its chain expires.
	Signer       string    `json:"signer,omitempty"`
	SignerExpiry time.Time `json:"signerExpiry,omitzero"`
}

// ParentRotation is the parent's root rotation or migration in progress.
type ParentRotation struct {
	ID       string    `json:"id"`
	Reason   Reason    `json:"reason"`
	Phase    Phase     `json:"phase"`
	FromRoot string    `json:"fromRoot"`
	ToRoot   string    `json:"toRoot"`
	Deadline time.Time `json:"deadline,omitzero"`
	Portion  *Portion  `json:"portion,omitempty"`
	Forced   bool      `json:"forced,omitempty"` // an admin has removed the old root without waiting for any gate
}

// ActorParent is the actor of the rotations that a downstream server makes to follow its parent.
const ActorParent = "parent"

// Root returns a root of the parent's bundle, or nil.
func (p *Parent) Root(id string) *ParentRoot {
	return collect.FindPointer(p.Roots, func(r *ParentRoot) bool { return r.ID == id })
}

// Distributed reports whether every cluster has the CRL of an issuer.
func (p *Parent) Distributed(issuer string) bool {
	return !slices.Contains(p.Pending, issuer) &&
		slices.ContainsFunc(p.CRLs, func(c IssuerCRL) bool { return c.Issuer == issuer })
}

// unshare turns a shallow copy into a deep one.
func (p *Parent) unshare() {
	p.Roots = slices.Clone(p.Roots)
	p.Rotation = clone(p.Rotation)
	p.CRLs = cloneCRLs(p.CRLs)
	p.RootCRLs = cloneCRLs(p.RootCRLs)
	p.JWTKeys = slices.Clone(p.JWTKeys)
	p.Readmitted = slices.Clone(p.Readmitted)
	p.Pins = maps.Clone(p.Pins)
	p.CrossSigned = slices.Clone(p.CrossSigned)
	for _, list := range []*[]string{&p.Tainted, &p.Former, &p.Pending, &p.Withheld, &p.Gaps, &p.Replaced, &p.Revoked} {
		*list = slices.Clone(*list)
	}
	if r := p.Rotation; r != nil {
		r.Portion = r.Portion.clone()
	}
}
