package document

import (
	"bytes"
	"crypto/x509"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// This file has what a parent CA stores about the downstream servers that follow it, and what those servers store about
// their parent.

// DownstreamServer is the parent's record of a downstream server that follows it.
type DownstreamServer struct {
	Cluster string `json:"cluster"` // the name of its cluster in the parent's config
	Account string `json:"account"` // NAMESPACE/NAME of its service account
	// Until is when its last issuer expires, or somewhat later. Gates wait for it until then.
	Until   time.Time `json:"until,omitzero"`
	Contact time.Time `json:"contact,omitzero"` // its last stored report; an unchanged one is stored less often
	// Forgotten is when an admin declared it gone. It is then refused, and no gate waits for it.
	Forgotten time.Time `json:"forgotten,omitzero"`
	Report    *Report   `json:"report,omitempty"`
	// Join is set if an admin has added the cluster. Cluster is then not in the config, and Account is JoinedAccount.
	Join *DownstreamJoin `json:"join,omitempty"`
	// JWTKeys is an admin's choice for this server; see SharesJWTKeys.
	JWTKeys Sharing `json:"jwtKeys,omitempty"`
	// Inventory has its peers and machines.
	Inventory Inventory `json:"inventory,omitzero"`

	CRLs    []IssuerCRL `json:"crls,omitempty"`    // of its issuers
	Changed uint64      `json:"changed,omitempty"` // the document version that last changed CRLs
	Refused string      `json:"refused,omitempty"` // why an entry of CRLs is outdated or missing

	JWT ClusterJWT `json:"jwt,omitzero"`
}

// Counts reports whether gates must still wait for the server: it may have valid leaves, and no admin has forgotten it.
func (x *DownstreamServer) Counts(at time.Time) bool {
	return x.Forgotten.IsZero() && at.Before(x.Until)
}

// Applied returns the last Revision that the server has confirmed.
func (x *DownstreamServer) Applied() uint64 {
	if x.Report == nil {
		return 0
	}
	return x.Report.Applied
}

// SilentAfter is the age of DownstreamServer.Contact beyond which a server is considered silent.
const SilentAfter = 10 * time.Minute

// NeedsCRLs reports whether a new issuer waits until the server has its CRL. Proxies get CRLs only while something is
// revoked, so a silent server delays no renewal at other times.
func (x *DownstreamServer) NeedsCRLs(revoking bool, now time.Time) bool {
	return x.Counts(now) && (revoking || now.Sub(x.Contact) <= SilentAfter)
}

// IssuerCRL is the newest known CRL of another CA's issuer.
type IssuerCRL struct {
	Issuer  string    `json:"issuer"` // ID
	Root    string    `json:"root"`   // ID
	Chain   [][]byte  `json:"chain"`  // DER, the issuer first
	CRL     []byte    `json:"crl"`
	Entries int       `json:"entries,omitempty"`
	Next    time.Time `json:"next"`  // the CRL's nextUpdate
	Until   time.Time `json:"until"` // the issuer's expiry
	// Added is the parent's document version that first had the issuer, or 0 once its CA has discarded it.
	Added uint64 `json:"added,omitempty"`
}

// Supersedes reports whether the CRL has a higher number than another of the same issuer.
func (c IssuerCRL) Supersedes(last IssuerCRL) bool {
	if bytes.Equal(c.CRL, last.CRL) {
		return false
	}
	a, errA := x509.ParseRevocationList(c.CRL)
	b, errB := x509.ParseRevocationList(last.CRL)
	switch {
	case errA != nil || a.Number == nil:
		return false
	case errB != nil || b.Number == nil:
		return true
	}
	return a.Number.Cmp(b.Number) > 0
}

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

// DownstreamOf returns the record of a downstream server, or nil.
func (s *DomainState) DownstreamOf(cluster, account string) *DownstreamServer {
	return collect.FindPointer(s.Downstream, func(x *DownstreamServer) bool {
		return x.Cluster == cluster && x.Account == account
	})
}

// DownstreamName returns the name of a downstream server: its cluster's, with its account if that cluster has several.
func (s *DomainState) DownstreamName(x *DownstreamServer) string {
	for i := range s.Downstream {
		if o := &s.Downstream[i]; o.Cluster == x.Cluster && o.Account != x.Account {
			return x.Cluster + "/" + x.Account
		}
	}
	return x.Cluster
}

// Revision returns the last document version that downstream servers must acknowledge: one that began a phase, added a
// revocation, or changed the CRL of a downstream server or the fleet's JWT keys.
func (s *DomainState) Revision() uint64 {
	last := max(s.NeedsResolved(), s.jwtRevision())
	if s.Rotation != nil {
		last = max(last, s.Rotation.Version)
	}
	for i := range s.Downstream {
		last = max(last, s.Downstream[i].Changed)
	}
	return last
}

// HierarchyCRLs returns the CRLs from the parent and from the downstream servers. An issuer may occur more than once.
func (s *DomainState) HierarchyCRLs() (all []IssuerCRL) {
	if s.Parent != nil {
		all = append(all, s.Parent.CRLs...)
	}
	for i := range s.Downstream {
		all = append(all, s.Downstream[i].CRLs...)
	}
	return all
}

// Revoking reports whether this CA or a downstream server may have a revoked certificate.
func (s *DomainState) Revoking(now time.Time) bool {
	return slices.ContainsFunc(s.Revocations, func(r Revocation) bool { return r.Until == nil || now.Before(*r.Until) }) ||
		slices.ContainsFunc(s.HierarchyCRLs(), func(c IssuerCRL) bool { return c.Entries > 0 && now.Before(c.Next) })
}

// unshare turns a shallow copy into a deep one.
func (x *DownstreamServer) unshare() {
	x.Report = clone(x.Report)
	x.Join = clone(x.Join)
	x.CRLs = cloneCRLs(x.CRLs)
	x.JWT.Keys = slices.Clone(x.JWT.Keys)
	if x.Report != nil {
		x.Report.unshare()
	}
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

func cloneCRLs(all []IssuerCRL) []IssuerCRL {
	all = slices.Clone(all)
	for i := range all {
		all[i].Chain = slices.Clone(all[i].Chain)
	}
	return all
}
