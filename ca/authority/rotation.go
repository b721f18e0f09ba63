package authority

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file has the Manager's part of a rotation. Package rotate/phases decides the next step.

// Staged declares that package rotate/controller rotates the issuers by policy. Otherwise Run renews them at half of
// their lifetime. Call it before Run.
func (a *Manager) Staged() { a.staged = true }

// stateOf returns the document's state for this CA, never nil. Callers must not change it.
func (a *Manager) stateOf(doc *document.Document) *document.DomainState {
	return doc.OrEmpty(a.config.Domain)
}

// leftToRotation reports whether a rotation, and not reconcileIssuer, prepares the next issuer. During a root rotation
// no issuer rotation can start, and a gate may wait longer than an issuer's lifetime, so the issuer is renewed as
// usual.
func (a *Manager) leftToRotation(doc *document.Document) bool {
	r := a.stateOf(doc).Rotation
	return a.staged && (r == nil || r.Kind != document.KindRoot)
}

// isStray reports whether a prepared issuer cannot sign: it is outside its validity period, has left the plugged-in
// files, or is under a root that a rotation has since deactivated.
func (a *Manager) isStray(doc *document.Document, x *document.Authority) bool {
	if outsideValidity(x, time.Now()) || a.leftFiles(x) {
		return true
	}
	root := a.stateOf(doc).Authorities.Get(document.KindRoot, x.RootID()) // several pinned roots may be active
	return x.RootID() != "" && (root == nil || root.State != document.StateActive)
}

// leftFiles reports whether a prepared issuer, which may be nil, came from plugged-in files that have another one now.
// A replica that never read it could neither sign its CRL nor acknowledge the document.
func (a *Manager) leftFiles(x *document.Authority) bool {
	set := a.pluggedFiles()
	return x != nil && !x.HasKey() && set != nil && x.ID != pki.ID(set.Chain[0])
}

// dropStray forgets a prepared issuer that will not sign.
func (a *Manager) dropStray(ctx context.Context) error {
	return a.ChangeAsLeader(ctx, func(next *document.Document) error {
		x := next.Prepared(a.config.Domain)
		if x == nil || !a.isStray(next, x) {
			return replica.ErrUnchanged
		}
		next.DropPrepared(a.config.Domain)
		return nil
	})
}

// MakeSuccessors creates the target of a rotation and adds it to the document atomically: a root with an issuer, or
// only an issuer under the existing root. Each gets a new key. An issuer that has waited for most of its lifetime is
// replaced. It does nothing if the rotation has what it needs.
func (a *Manager) MakeSuccessors(ctx context.Context, rotation string) error {
	doc := a.Document()
	if !a.stateOf(doc).Succession().LacksSuccessor(rotation, time.Now()) {
		return nil
	}
	err := a.makeSuccessors(ctx, doc, a.stateOf(doc).Rotation)
	if err != nil && !errors.Is(err, replica.ErrNotLeader) && ctx.Err() == nil {
		a.making.Store(&makeFailure{rotation, err}) // another replica may succeed
		return err
	}
	a.making.Store(nil)
	return err
}

// makeFailure is why this replica could not create the successors of a rotation.
type makeFailure struct {
	rotation string
	err      error
}

// makeSuccessors generates the successors of r, has the old root cross-sign a new root if it should, and stores them.
func (a *Manager) makeSuccessors(ctx context.Context, doc *document.Document, r *document.Rotation) error {
	signer, err := a.crossSigner(ctx, doc, r)
	if err != nil {
		return err
	}
	root, issuer, made, err := a.generateSuccessors(ctx, doc, r)
	var cross *document.CrossSigned
	if err == nil && signer != nil {
		cross, err = a.crossSign(ctx, signer, root.Certificate, r)
	}
	if err != nil {
		a.deleteUnusedKeys(ctx, made...)
		return err
	}
	return a.addSuccessors(ctx, r, root, issuer, cross)
}

// rootBackdate returns by how much a new root is backdated, which is how far the clock may be ahead. A compromised root
// is replaced even with such a clock, and its successor must be valid after the clock is corrected. The true time is
// not before the active root's NotBefore, which limits the result.
func (a *Manager) rootBackdate(doc *document.Document) time.Duration {
	ahead := a.Clock().Doubt().Ahead
	if root, err := doc.Active(a.config.Domain, document.KindRoot); err == nil {
		if cert, err := root.X509(); err == nil {
			return min(ahead, time.Since(cert.NotBefore))
		}
	}
	return ahead
}

// LacksSuccessor reports whether MakeSuccessors has something to do.
func (a *Manager) LacksSuccessor(rotation string, now time.Time) bool {
	return a.stateOf(a.Document()).Succession().LacksSuccessor(rotation, now)
}

// addSuccessors checks the successors and adds them to the document. It deletes keys that no document can refer to.
func (a *Manager) addSuccessors(
	ctx context.Context, seen *document.Rotation, root, issuer *document.Made, cross *document.CrossSigned,
) error {
	td := a.config.Domain
	mayBeStored := false
	err := a.ChangeAsLeader(ctx, func(next *document.Document) error {
		state := next.State(td)
		r := state.Rotation
		if r == nil || r.ToRoot != seen.ToRoot || r.ToIssuer != seen.ToIssuer ||
			!state.Succession().LacksSuccessor(seen.ID, time.Now()) {
			return replica.ErrUnchanged // the rotation finished, or another replica was faster
		}
		if r.Kind == document.KindIssuer && a.underOtherRoot(next, issuer.Certificate) {
			return errors.New("the active root was changed concurrently")
		}
		state.DropIssuer(r.ToIssuer)
		r.ToIssuer = ""
		if err := next.AddSuccessors(td, a.config.Sealer, root, issuer); err != nil {
			return err
		}
		if root != nil {
			a.SetSVIDKeyType(next)
		}
		if cross != nil {
			state.AddCrossSigned(*cross)
		}
		mayBeStored = true
		return a.cache.Try(ctx, next, state.Authorities.Get(document.KindIssuer, r.ToIssuer))
	})
	stored := a.stateOf(a.Document()).Authorities.Get(document.KindIssuer, fmt.Sprintf("%x", issuer.Certificate.SubjectKeyId))
	// A write that failed may still have reached the store, so the keys then stay.
	if stored == nil && (!mayBeStored || err == nil) {
		a.deleteUnusedKeys(ctx, issuer.Key)
		if root != nil {
			a.deleteUnusedKeys(ctx, root.Key)
		}
	}
	return err
}

// underOtherRoot reports whether an issuer's certificate is not under the document's active root.
func (a *Manager) underOtherRoot(doc *document.Document, issuer *x509.Certificate) bool {
	root, err := doc.Active(a.config.Domain, document.KindRoot)
	return err != nil || document.RootOf([]*x509.Certificate{issuer}) != root.ID
}

// Rotatable returns an error, with the alternative, if this server cannot rotate the issuer under the same root. Every
// root can be rotated.
func (a *Manager) Rotatable(kind document.AuthorityKind) error {
	if kind == document.KindRoot {
		return nil
	}
	usesFiles := a.UsesFiles()
	root, err := a.Document().Active(a.config.Domain, document.KindRoot)
	switch {
	case err != nil:
		return err
	case usesFiles && a.config.Plugged.Dir != "":
		return fmt.Errorf(
			"the issuer is plugged in from %s: put the next issuer, under the same root, there; it is used once "+
				"every server and its agents have its CRL", a.config.Plugged.Dir)
	case root.HasKey() || a.config.Parented:
		return nil
	}
	return ErrOffline
}

// bounded caps an issuer if the store has not confirmed the document; see Issuers.Bounded.
func (a *Manager) bounded(i *ca.Issuer, now time.Time) (*ca.Issuer, error) {
	confirmed, _ := a.Fresh()
	return a.cache.Bounded(i, a.stateOf(a.Document()), confirmed, now)
}
