package phases

import (
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file handles rotations to an external root, whose key the server does not have. Such a rotation starts with only
// that root's certificate. The issuer under it arrives later, from plugged-in files, a parent CA or an import, and the
// gate successor holds distribute until then. The other gates are the same.

// lostKeyWait is how long the other replicas get to store the predecessor's key before it counts as lost.
const lostKeyWait = 2 * time.Minute

// checkNewRoot returns an error if the request's root cannot follow the active one.
func (q Request) checkNewRoot(s *document.DomainState, active *document.Authority, now time.Time) error {
	root := q.Root
	mayKeepKey := q.Reason != document.ReasonCompromised && q.Migrate == nil
	anchor, err := active.X509()
	if err != nil {
		return err
	}
	if err := pki.CheckCA(root, now); err != nil {
		return fmt.Errorf("the new root %q: %w", root.Subject, err)
	}
	if !pki.SelfSigned(root) && pki.SelfSigned(anchor) { // otherwise verifiers already accept an intermediate
		return fmt.Errorf("the new root %q is not self-signed; name the root at the top of its chain", root.Subject)
	}
	if err := s.Taints().CheckUntainted(root); err != nil {
		return fmt.Errorf("the new root: %w", err)
	}
	for a := range s.Authorities.OfKind(document.KindRoot) {
		have, err := a.X509()
		if err != nil {
			continue
		}
		collides := a.ID == pki.ID(root) || trust.SameKey(have.PublicKey, root.PublicKey)
		if !collides {
			continue
		}
		signed := func(x document.Authority) bool { return x.Kind == document.KindIssuer && x.RootID() == a.ID }
		// The new root has the key or the ID of a known root. The empty cases, and a spare root without issuers, are
		// allowed.
		switch r := s.Rotation; {
		case r != nil && r.ToRoot == a.ID && pki.SameCA(have, root): // already the successor; see takesOver
		case mayKeepKey && pki.Twins(have, root): // both are in the bundle until the rotation removes the old one
		case a.ID == active.ID || !pki.SameCA(have, root) || pki.Twins(have, root):
			return fmt.Errorf("the new root %q has the key or key identifier of root %s; every new root, and every "+
				"trust domain, needs its own key", root.Subject, a.ID)
		case slices.ContainsFunc(s.Authorities, signed):
			return fmt.Errorf("root %s is already trusted and has issuers, so it needs no rotation; supply an "+
				"issuer under it", a.ID)
		}
	}
	return nil
}

// takesOver reports whether a request names the new root of the rotation in progress, and may replace that rotation.
// Plugged-in files start a plain rotation before an admin can declare it to be a compromise or a migration.
func (q Request) takesOver(r *document.Rotation) bool {
	if r == nil || q.Root == nil || r.ToRoot != pki.ID(q.Root) {
		return false
	}
	startedByFiles := r.Reason == document.ReasonFiles && !r.HasSigned()
	return q.Reason == document.ReasonCompromised || (startedByFiles && q.Reason != document.ReasonFiles)
}

// escalate turns a rotation whose successor already signs into one for a compromised predecessor.
func (v *view) escalate(q Request) error {
	s := v.s
	r := v.r
	now := v.now
	switch {
	case r.Phase == document.PhaseRetire:
		return fmt.Errorf("%s has already removed root %s from the bundle", describe(r), r.FromRoot)
	case r.Migration != nil || r.Back:
		return fmt.Errorf("%s cannot continue as a rotation for a compromised key; name another new root", describe(r))
	}
	v.d.RecordTheft(v.key, r, q.Kind)
	giveUpKeys(s, r, q.Kind, now)
	r.ID = q.ID
	r.Reason = q.Reason
	r.Actor = q.Actor
	v.unpause(s)
	if q.Deadline > 0 {
		r.Deadline = now.Add(q.Deadline).UTC()
	}
	return nil
}

// addExternalRoot makes a root without a key the successor. A spare root that is already trusted is added again, so
// that it gets the rotation's state and trust domain.
func addExternalRoot(d *document.Document, td trust.Domain, root *x509.Certificate, now time.Time) error {
	s := d.Of(td)
	if u := s.Undo; u != nil && u.Root == pki.ID(root) && s.Rotation.Migration == nil {
		s.Reinstate(now) // as when a cluster follows its parent's undo
		return nil
	}
	s.Authorities = slices.DeleteFunc(s.Authorities, func(a document.Authority) bool {
		return a.Kind == document.KindRoot && a.ID == pki.ID(root)
	})
	return d.AddSuccessors(td, nil, &document.Made{Certificate: root}, nil)
}

// awaitedIssuer tells an admin how the issuer under an external root arrives.
func (v *view) awaitedIssuer() string {
	if v.r.Reason == document.ReasonFiles {
		return "once all consumers trust the new root, replace the certificate and key in the plugged-in files with " +
			"an issuer under it"
	}
	why := fmt.Sprintf("no issuer under root %s has arrived; it can come from the files in `issuer`, from `parent`, "+
		"or from `chancery authority csr` and `import`", v.r.ToRoot)
	if v.r.Kind == document.KindIssuer {
		why = "the parent CA has not signed the new issuer yet"
	}
	if v.e.ParentError != "" {
		why += ". The last request failed: " + v.e.ParentError
	}
	return why
}

// predecessorExpires returns why the predecessor cannot sign until the gates of distribute pass, or "".
func (v *view) predecessorExpires() string {
	from := v.s.Succession().Predecessor()
	to := v.s.Succession().Successor()
	if v.r.Phase != document.PhaseDistribute || from == nil || to == nil || v.lacksSuccessor() {
		return ""
	}
	if root := v.s.Authorities.Get(document.KindRoot, v.r.FromRoot); root != nil && root.HasKey() {
		return "" // the server renews the predecessor for as long as the gates wait
	}
	if why := v.expiresSoon(from); why != "" && !v.sparesPollers() {
		return why
	}
	// A replica with the key stores it before it acknowledges the successor. A lagging replica may still have it.
	waited := len(v.d.Live()) == 1 || v.now.Sub(to.Created) >= lostKeyWait
	if v.e.CannotSign && !from.HasKey() && waited && v.replicas().Passed {
		return "no server has the key of the active issuer"
	}
	return ""
}
