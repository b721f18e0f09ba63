package phases

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// Request describes a rotation to start.
type Request struct {
	Kind   document.AuthorityKind
	Reason document.Reason
	Actor  string
	ID     string // 8 random bytes in hex, chosen by the caller
	// Migrate, if set, puts the successor in another trust domain. Kind must then be KindRoot, and Reason
	// ReasonRequested or ReasonNow.
	Migrate *Target
	// Partial, if set, makes a root rotation begin with these identities.
	Partial *document.Portion
	// Deadline is how long a rotation for a compromised key waits for lagging consumers; 0 for no limit.
	Deadline time.Duration
	// Root is the new root if its key is elsewhere. If it is nil, the server generates one.
	Root *x509.Certificate
	// Force overrides GateChain in advance.
	Force bool
	// Parented is set if a parent CA signs the issuers under an external root.
	Parented bool
	// Reverses is the ID of the migration that this one takes back. It may start while that migration is still in the
	// phase retire.
	Reverses string
}

// Limits on admin input.
const (
	maxActor     = 256
	maxBecause   = 500
	maxOverrides = 32
)

// check validates the request by itself, without the document.
func (q Request) check() error {
	byAdmin := q.Reason == document.ReasonRequested || q.Reason == document.ReasonNow
	automatic := q.Reason == document.ReasonPolicy || q.Reason == document.ReasonFiles
	mayBePartial := q.Kind == document.KindRoot && q.Migrate == nil && q.Reason != document.ReasonCompromised
	switch {
	case q.Kind != document.KindRoot && q.Kind != document.KindIssuer:
		return fmt.Errorf("the kind of rotation must be %q or %q, not %.40q",
			document.KindRoot, document.KindIssuer, q.Kind)
	case q.ID == "":
		return errors.New("the rotation has no ID")
	case q.Reason == document.ReasonFiles && q.Kind != document.KindRoot:
		return errors.New("a new plugged-in issuer under the same root needs no rotation")
	case q.Root != nil && q.Kind != document.KindRoot && q.Reason != document.ReasonCompromised:
		return errors.New("a rotation of the issuer keeps the root, so it takes no new root")
	case !byAdmin && !automatic && q.Reason != document.ReasonCompromised:
		return fmt.Errorf("unknown reason %.40q", q.Reason)
	case q.Migrate != nil && (q.Kind != document.KindRoot || !byAdmin):
		return errors.New(
			"a migration must be a root rotation requested by an admin; replace a compromised key in a separate " +
				"rotation")
	case q.Partial != nil && !mayBePartial:
		return errors.New("a share or namespaces apply only to a rotation of the root, and not to a compromised key")
	case q.Deadline != 0:
		if err := CheckDeadline(q.Reason, q.Deadline); err != nil {
			return err
		}
	}
	return checkActor(q.Actor)
}

func checkActor(actor string) error {
	if actor == "" || len(actor) > maxActor {
		return fmt.Errorf("the actor's name has %d bytes; it must have 1 to %d", len(actor), maxActor)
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

// CheckDeadline validates the deadline of a rotation with the given reason.
func CheckDeadline(reason document.Reason, d time.Duration) error {
	switch {
	case reason != document.ReasonCompromised:
		return errors.New("only a rotation with --reason compromised can have a deadline")
	case d < time.Second || d > maxDeadline:
		return fmt.Errorf("the deadline is %s; it must be between 1s and %s",
			text.FlagValue(d), text.FlagValue(maxDeadline))
	}
	return nil
}

// maxDeadline rejects deadlines that are probably typos.
const maxDeadline = 7 * 24 * time.Hour

// Target is the destination of a migration.
type Target struct {
	Domain trust.Domain
	// Share and Namespaces select the identities that move once all consumers trust Domain. See document.Migration.
	Share      int
	Namespaces []string
}
