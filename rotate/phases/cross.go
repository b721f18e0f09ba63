package phases

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file handles a root rotation that keeps a key. A new root may certify the issuer key that already signs. Leaves
// from before and after the switch then look the same, and only the chains that were sent with them differ. No consumer
// can report that, so the old root stays until every leaf that was signed before the switch has expired. The same wait
// applies if the new root has the old root's key: the old leaves then still verify, so their CRL must stay.

// keepsKey reports whether the successor has the key of the old issuer or of the old root.
func (v *view) keepsKey() bool {
	return v.s.Succession().KeepsIssuerKey() || v.s.Succession().KeepsRootKey()
}

// boundEarlierLeaves sets Rotation.NotBefore to when the last leaf with the old chain expires, if the rotation keeps a
// key. It is called when activate finishes, so the replicas' announced maximum covers everything that they signed with
// the old chain.
func (v *view) boundEarlierLeaves(r *document.Rotation) {
	if !v.keepsKey() {
		return
	}
	until := v.now
	for _, l := range v.d.Logs {
		n := v.record(l.Replica)
		switch {
		case l.DeclaredDead != nil: // it may be cut off, and still sign
			until = clock.Later(until, r.NotBefore)
			if n != nil {
				until = clock.Later(until, n.Evidence.MaxNotAfter)
			}
		case n == nil || n.Acknowledged < v.r.Version || n.Evidence.MaxNotAfter.IsZero(): // after an override
			until = clock.Later(until, clock.Later(r.NotBefore, v.now.Add(v.longestLeaf())))
		default:
			until = clock.Later(until, n.Evidence.MaxNotAfter)
		}
	}
	r.NotBefore = until.UTC()
}

// longestLeaf returns the longest lifetime that a leaf can have.
func (v *view) longestLeaf() time.Duration {
	if v.e.LeafTTL <= 0 {
		return ca.LeafTTLLimit
	}
	return v.e.LeafTTL
}

// earlierLeaves returns GateWait for a rotation that keeps a key.
func (v *view) earlierLeaves() Gate {
	until := v.r.NotBefore.Add(clockSkew)
	for i := range v.s.Authorities {
		// If an issuer key was certified again under another root during this phase, NotBefore does not cover its
		// leaves.
		a := &v.s.Authorities[i]
		earlier := func(o document.Authority) bool { return o.ID == a.ID && o.RootID() != a.RootID() }
		if a.Created.After(v.r.Since) && slices.ContainsFunc(v.s.Authorities, earlier) {
			until = clock.Later(until, v.r.Since.Add(v.longestLeaf()+clockSkew))
		}
	}
	if !v.s.Succession().KeepsIssuerKey() {
		return v.timed(GateWait, until,
			"the root keeps its key, so the old certificates need their CRL until they have expired at ")
	}
	return v.timed(GateWait, until, "the issuer keeps its key, so consumers cannot show which chain they have; "+
		"certificates that were sent with the old chain are valid until ")
}

// checkUncertified returns an error if a compromise would lead to a root that has certified a stolen key.
func (q Request) checkUncertified(s *document.DomainState, root, issuer *document.Authority) error {
	switch {
	case q.Root == nil:
		return nil
	case s.Taints().CheckUntainted(q.Root) != nil: // checkNewRoot refuses a tainted root
		return nil
	case pki.ID(q.Root) == root.ID && !q.takesOver(s.Rotation): // checkNewRoot refuses the active root too
		return nil
	}
	if q.takesOver(s.Rotation) {
		root = s.Authorities.Get(document.KindRoot, s.Rotation.FromRoot)
		issuer = s.Succession().Predecessor()
	}
	switch {
	case q.Reason != document.ReasonCompromised:
		return s.Taints().CheckUncertified(q.Root)
	case q.Kind == document.KindRoot:
		return s.Taints().CheckUncertified(q.Root, issuer, root)
	}
	return s.Taints().CheckUncertified(q.Root, issuer)
}
