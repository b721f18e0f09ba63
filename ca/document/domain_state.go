package document

import (
	"slices"
	"time"
)

// DomainState holds the authorities of one trust domain lineage: the trust domains that one CA has had through
// migrations.
//
// Its lists have types of their own, with the questions that concern only one list. Succession, Taints, CrossSigning
// and Hierarchy answer those that span several. The methods of DomainState are mostly changes to several fields.
type DomainState struct {
	// Generation is the bundle's. It grows when the roots change or a rotation prepares an issuer.
	Generation  uint64           `json:"generation"`
	Authorities Authorities      `json:"authorities"`
	Requested   *RequestedIssuer `json:"requested,omitempty"` // pending request to an external CA
	Revocations Revocations      `json:"revocations,omitempty"`
	CRL         *CRL             `json:"crl,omitempty"`       // the latest CRLs; if nil, see CRLNumber
	CRLNumber   uint64           `json:"crlNumber,omitempty"` // the latest CRL number, if its content is unknown
	Rotation    *Rotation        `json:"rotation,omitempty"`  // in progress, or nil
	Past        PastRotations    `json:"past,omitempty"`      // finished rotations, newest first
	BundleKey   *BundleKey       `json:"bundleKey,omitempty"` // signs bundles for agents
	// TaintedAt is the version that last tainted an authority; see RecordTaints.
	TaintedAt         uint64              `json:"taintedAt,omitempty"`
	DownstreamIssuers []DownstreamIssuers `json:"below,omitempty"` // issuers of downstream CAs
	// current trust domain; empty if it is still the first
	Domain  string   `json:"domain,omitempty"`
	Former  []string `json:"former,omitempty"` // former trust domains, in order
	JWTKeys JWTKeys  `json:"jwtKeys,omitempty"`
	// JWTChanges counts the changes of the published JWT keys; see Sequence.
	JWTChanges uint64 `json:"jwtChanges,omitempty"`
	// Followed is the bundle of a SPIRE deployment in this trust domain, or nil.
	Followed *Followed `json:"followed,omitempty"`
	// AdminCertificates holds the recorded certificates of admins and viewers, oldest first.
	AdminCertificates AdminCertificates `json:"adminCertificates,omitempty"`
	// Parent is the state of the parent CA that this one follows, or nil.
	Parent *Parent `json:"parent,omitempty"`
	// Downstream holds the downstream servers that follow this CA. DownstreamIssuers has those that do not.
	Downstream DownstreamServers `json:"downstream,omitempty"`
	// Undo holds the root that the last planned rotation removed, or is nil.
	Undo *Undo `json:"undo,omitempty"`
	// Credential is the key with which this CA authenticates at its parent, once the parent has refused BundleKey. It
	// is nil until then.
	Credential *BundleKey `json:"credential,omitempty"`
	// RequestedNext is the pending request for the new root of a rotation.
	RequestedNext *RequestedIssuer `json:"requestedNext,omitempty"`
	// KeyHistory holds the signed statements about the bundle keys and the recovery keys; see History.
	KeyHistory    []byte         `json:"keyHistory,omitempty"`
	NextBundleKey *NextBundleKey `json:"nextBundleKey,omitempty"` // nil unless the bundle key is being rotated
	Recovered     *Recovered     `json:"recovered,omitempty"`     // nil unless a server was stolen
	// Fleet holds the choices for all downstream servers.
	Fleet Fleet `json:"fleet,omitzero"`
	// CrossSigned holds the cross-certificates that this CA's roots have signed, oldest first.
	CrossSigned []CrossSigned `json:"crossSigned,omitempty"`
}

// Succession returns the authorities as the rotation in progress relates them.
func (s *DomainState) Succession() Succession { return Succession{s.Rotation, s.Authorities} }

// Taints returns what the state knows of compromised keys.
func (s *DomainState) Taints() Taints {
	return Taints{s.Authorities, s.Rotation, s.Past, s.CrossRecords(), s.Parent}
}

// CrossRecords returns the records of the cross-certificates that this CA or its parent has signed.
func (s *DomainState) CrossRecords() CrossRecords {
	if s.Parent == nil {
		return CrossRecords{own: s.CrossSigned}
	}
	return CrossRecords{s.CrossSigned, s.Parent.CrossSigned}
}

// CrossSigning returns the rules for serving those cross-certificates.
func (s *DomainState) CrossSigning() CrossSigning {
	return CrossSigning{s.CrossRecords(), s.Authorities, s.Rotation, s.Past, s.Taints()}
}

// Hierarchy returns the CA's place in a fleet.
func (s *DomainState) Hierarchy() Hierarchy {
	return Hierarchy{s.Parent, s.Downstream, s.Fleet, s.JWTKeys}
}

// Revision returns the last document version that downstream servers must acknowledge: one that began a phase, added a
// revocation, or changed the CRL of a downstream server or the fleet's JWT keys.
func (s *DomainState) Revision() uint64 {
	last := max(s.Revocations.NeedsResolved(), s.jwtRevision())
	if s.Rotation != nil {
		last = max(last, s.Rotation.Version)
	}
	for i := range s.Downstream {
		last = max(last, s.Downstream[i].Changed)
	}
	return last
}

// jwtRevision returns the last version that changed the fleet's keys.
func (s *DomainState) jwtRevision() (last uint64) {
	if s.Hierarchy().DistributesJWTKeys() {
		last = s.TaintedAt
	}
	for _, k := range s.JWTKeys {
		last = max(last, k.Shared)
	}
	for i := range s.Downstream {
		last = max(last, s.Downstream[i].JWT.Changed)
	}
	return last
}

// Revoking reports whether this CA or a downstream server may have a revoked certificate.
func (s *DomainState) Revoking(now time.Time) bool {
	return slices.ContainsFunc(s.Revocations, func(r Revocation) bool { return r.Until == nil || now.Before(*r.Until) }) ||
		slices.ContainsFunc(s.Hierarchy().CRLs(), func(c IssuerCRL) bool { return c.Entries > 0 && now.Before(c.Next) })
}

// MayShareRoot reports whether another CA may be under one of the roots: a root's key is kept elsewhere, or a
// downstream server has an unexpired issuer.
func (s *DomainState) MayShareRoot(now time.Time) bool {
	return slices.ContainsFunc(s.Authorities, func(a Authority) bool { return a.Kind == KindRoot && !a.HasKey() }) ||
		slices.ContainsFunc(s.DownstreamIssuers, func(x DownstreamIssuers) bool { return now.Before(x.Until) }) ||
		slices.ContainsFunc(s.Downstream, func(x DownstreamServer) bool { return now.Before(x.Until) })
}

// Hurried returns the IDs of the issuers whose certificates must be replaced before their renewal is due. In the phase
// issue, that applies only to the rotation's portion. After a cross-certificate was stopped or resumed, it also returns
// the IDs of the outdated chains.
func (s *DomainState) Hurried() []string {
	return append(s.Succession().hurriedIssuers(), s.CrossSigning().outdatedChains(time.Now())...)
}

// LastCRL describes the latest CRLs. If Content is empty, only Number is meaningful.
func (s *DomainState) LastCRL() CRL {
	if s.CRL == nil {
		return CRL{Number: s.CRLNumber}
	}
	return *s.CRL
}

// NextCRL allocates the next CRL number for the content c.
func (s *DomainState) NextCRL(c CRL) CRL {
	c.Number = s.LastCRL().Number + 1
	s.CRL = &c
	s.CRLNumber = 0
	return c
}
