package document

import (
	"cmp"
	"iter"
	"slices"
	"time"
)

// Undo is a root that a planned rotation has removed, with its issuers and their keys. Nothing trusts it or signs with
// it, but an admin can rotate back to it. The issuers return too, so that their CRLs still list what was revoked.
type Undo struct {
	Rotation    string      `json:"rotation"` // ID of the rotation that removed it
	Root        string      `json:"root"`
	Issuer      string      `json:"issuer"`    // the last one that signed under Root
	Successor   string      `json:"successor"` // ID of the root that replaced it
	Until       time.Time   `json:"until"`
	Authorities Authorities `json:"authorities"`
	// Downstream has the names of the downstream servers, and their CRLs under Root that list anything. A server that
	// is absent during the undo cannot send them again.
	Downstream []DownstreamServer `json:"downstream,omitempty"`
}

// KeepForUndo copies the predecessor of the root rotation in progress, which is about to be removed.
func (s *DomainState) KeepForUndo(until time.Time) {
	r := s.Rotation
	s.stopSecretIssuersUnder(r.FromRoot)
	s.Undo = &Undo{Rotation: r.ID, Root: r.FromRoot, Issuer: r.FromIssuer, Successor: r.ToRoot, Until: until.UTC()}
	for _, a := range s.Authorities {
		if a.RootID() == r.FromRoot && a.State == StateRetiring {
			s.Undo.Authorities = append(s.Undo.Authorities, a)
		}
	}
	// The clusters' CRLs are moved and not copied, because two copies may not fit into the document.
	for i := range s.Downstream {
		x := &s.Downstream[i]
		kept := DownstreamServer{Cluster: s.Downstream[i].Cluster, Account: s.Downstream[i].Account}
		x.CRLs = slices.DeleteFunc(slices.Clone(x.CRLs), func(c IssuerCRL) bool {
			moves := c.Root == r.FromRoot && c.Entries > 0
			if moves {
				c.Added = 0 // they return together with the root, so nothing has to wait for them
				kept.CRLs = append(kept.CRLs, c)
			}
			return moves
		})
		if len(kept.CRLs) > 0 {
			s.Undo.Downstream = append(s.Undo.Downstream, kept)
		}
	}
	s.Undo = s.Undo.clone() // so that it shares no pointers with s
}

// Reinstate makes the kept root the successor of the rotation in progress. Undo stays, in case that is aborted.
//
// The root's last issuer becomes the rotation's new issuer, because programs that never reloaded have its CRL. If it is
// too old to last through a rotation, the usual sources supply a new one.
func (s *DomainState) Reinstate(now time.Time) {
	r := s.Rotation
	u := s.Undo.clone()
	s.Authorities = slices.DeleteFunc(s.Authorities, func(a Authority) bool { return a.RootID() == u.Root })
	renewable := slices.ContainsFunc(u.Authorities, func(a Authority) bool { return a.Kind == KindRoot && a.HasKey() })
	for _, a := range u.Authorities {
		begin, lifetime, err := a.Lifetime()
		// The issuer is reused until half of its lifetime, or until three quarters if this CA cannot sign a new one.
		young := now.Sub(begin) < lifetime/2
		bestAvailable := !renewable && now.Sub(begin) < lifetime/4*3
		lasts := err == nil && (young || bestAvailable)
		switch {
		case a.Kind == KindRoot:
			a.State = StatePrepared
			a.Retired = nil
			r.ToRoot = a.ID
		case a.Expired(now), a.ID == r.FromIssuer: // a key that both roots certify needs a new certificate
			continue
		case a.ID == u.Issuer && a.HasKey() && lasts:
			a.State = StatePrepared // Retired stays, so that DropIssuer knows that it has signed
			r.ToIssuer = a.ID
		}
		s.Authorities = append(s.Authorities, a)
	}
	for _, kept := range u.Downstream {
		x := s.Downstream.Get(kept.Cluster, kept.Account)
		for _, c := range kept.CRLs {
			if x != nil && !slices.ContainsFunc(x.CRLs, func(have IssuerCRL) bool { return have.Issuer == c.Issuer }) {
				x.CRLs = append(x.CRLs, c)
			}
		}
	}
	s.Generation++
}

// endUndoAsStolen drops Undo after a compromise. Its keys were stored beside the stolen one, so the rotation that
// removed them records them as Exposed, and no backup brings them back. A kept issuer key also taints its root, even an
// external one.
func (s *DomainState) endUndoAsStolen() {
	u := s.Undo
	if u == nil {
		return
	}
	s.Undo = nil
	i := slices.IndexFunc(s.Past, func(p PastRotation) bool { return p.ID == u.Rotation })
	if i < 0 || !slices.ContainsFunc(u.Authorities, func(a Authority) bool { return a.HasKey() }) {
		return
	}
	p := &s.Past[i]
	for _, a := range u.Authorities {
		exposed := a.Kind == KindRoot || (a.ID == u.Issuer && a.HasKey())
		if exposed && s.Authorities.Get(a.Kind, a.ID) == nil {
			p.Exposed = append(p.Exposed, a.TaintKey())
		}
	}
	if root := u.Authorities.Get(KindRoot, u.Root); root != nil && s.Authorities.Get(KindRoot, u.Root) == nil {
		p.recordTheft(u.Authorities, nil, root, root.HasKey())
	}
}

// Keyed returns the authorities whose keys the document may hold: those in use, and those kept for undo.
func (s *DomainState) Keyed() iter.Seq[*Authority] {
	return func(yield func(*Authority) bool) {
		for _, all := range []Authorities{s.Authorities, cmp.Or(s.Undo, new(Undo)).Authorities} {
			for i := range all {
				if !yield(&all[i]) {
					return
				}
			}
		}
	}
}

func (u *Undo) clone() *Undo {
	if u = clone(u); u != nil {
		u.Authorities = cloneAuthorities(u.Authorities)
		u.Downstream = slices.Clone(u.Downstream)
		for i := range u.Downstream {
			u.Downstream[i].unshare()
		}
	}
	return u
}
