package document

import (
	"maps"
	"slices"
)

// Clone returns a deep copy. Byte slices are shared, because they are never changed in place.
func (d *Document) Clone() *Document {
	n := *d
	n.Logs = slices.Clone(d.Logs)
	n.Before = slices.Clone(d.Before)
	for i := range n.Logs {
		n.Logs[i].DeclaredDead = clone(n.Logs[i].DeclaredDead)
	}
	n.Leader = clone(d.Leader)
	n.Imported = clone(d.Imported)
	if n.Imported != nil {
		n.Imported.Issuers = slices.Clone(d.Imported.Issuers)
	}
	n.Federated = cloneMap(d.Federated, clone)
	n.unshareEnrollment()
	n.Registrations = cloneMap(d.Registrations, (*Registration).clone)
	n.Rows = d.Rows.clone()
	n.Domains = cloneMap(d.Domains, (*DomainState).clone)
	return &n
}

func (s *DomainState) clone() *DomainState {
	if s == nil {
		return nil
	}
	n := *s
	n.Authorities = cloneAuthorities(s.Authorities)
	n.DownstreamIssuers = slices.Clone(s.DownstreamIssuers)
	n.Undo = s.Undo.clone()
	n.CrossSigned = slices.Clone(s.CrossSigned)
	n.Revocations = slices.Clone(s.Revocations)
	for i := range n.Revocations {
		r := &n.Revocations[i]
		r.IssuedBefore = clone(r.IssuedBefore)
		r.Restored = clone(r.Restored)
		r.Until = clone(r.Until)
	}
	n.AdminCertificates = slices.Clone(s.AdminCertificates)
	n.Downstream = slices.Clone(s.Downstream)
	for i := range n.Downstream {
		n.Downstream[i].unshare()
	}
	n.Parent = clone(s.Parent)
	if n.Parent != nil {
		n.Parent.unshare()
	}
	n.Former = slices.Clone(s.Former)
	n.JWTKeys = cloneJWTKeys(s.JWTKeys)
	n.Followed = clone(s.Followed)
	if n.Followed != nil {
		f := n.Followed
		f.Roots = slices.Clone(f.Roots)
		f.JWTKeys = slices.Clone(f.JWTKeys)
		f.Ours = maps.Clone(f.Ours)
		f.Retired = slices.Clone(f.Retired)
	}
	n.Requested = clone(s.Requested)
	n.CRL = clone(s.CRL)
	n.BundleKey = clone(s.BundleKey)
	n.NextBundleKey = clone(s.NextBundleKey)
	n.Recovered = clone(s.Recovered)
	if n.Recovered != nil {
		n.Recovered.Logs = slices.Clone(n.Recovered.Logs)
	}
	n.RequestedNext = clone(s.RequestedNext)
	n.Credential = clone(s.Credential)
	n.Rotation = clone(s.Rotation)
	if n.Rotation != nil {
		n.Rotation.unshare()
	}
	n.Past = slices.Clone(s.Past)
	for i := range n.Past {
		n.Past[i].unshare()
		n.Past[i].Exposed = slices.Clone(n.Past[i].Exposed)
		n.Past[i].Readmitted = slices.Clone(n.Past[i].Readmitted)
	}
	return &n
}

// unshare turns a shallow copy into a deep one, by cloning what its pointers and slices refer to.
func (r *Rotation) unshare() {
	r.Paused = clone(r.Paused)
	r.Overrides = slices.Clone(r.Overrides)
	r.Migration = r.Migration.Clone()
	r.Theft = clone(r.Theft)
	r.Partial = r.Partial.clone()
}

// clone returns a pointer to a shallow copy of *p, or nil if p is nil.
func clone[T any](p *T) *T {
	if p == nil {
		return nil
	}
	return new(*p)
}

func cloneMap[T any](m map[string]*T, clone func(*T) *T) map[string]*T {
	n := maps.Clone(m)
	for key, v := range n {
		if v != nil {
			n[key] = clone(v)
		}
	}
	return n
}
