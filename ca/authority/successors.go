package authority

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/trust"
)

// Successors creates the root and the issuer that a rotation moves to. Package rotate/phases decides when.
type Successors struct {
	config      Config
	replica     *replica.Replica
	cache       *Issuers
	generator   *Generator
	crossSigner *CrossSigner
	deleter     *keyDeleter

	failed atomic.Pointer[makeFailure] // error of the last Make, if any
}

// makeFailure is why this replica could not create the successors of a rotation.
type makeFailure struct {
	rotation string
	err      error
}

// Make creates the target of a rotation and adds it to the document atomically: a root with an issuer, or
// only an issuer under the existing root. Each gets a new key. An issuer that has waited for most of its lifetime is
// replaced. It does nothing if the rotation has what it needs.
func (s *Successors) Make(ctx context.Context, rotation string) error {
	doc := s.replica.Document()
	if !doc.OrEmpty(s.config.Domain).Succession().LacksSuccessor(rotation, time.Now()) {
		return nil
	}
	err := s.generateAndStore(ctx, doc, doc.OrEmpty(s.config.Domain).Rotation)
	if err != nil && !errors.Is(err, replica.ErrNotLeader) && ctx.Err() == nil {
		s.failed.Store(&makeFailure{rotation, err}) // another replica may succeed
		return err
	}
	s.failed.Store(nil)
	return err
}

// Lacking reports whether Make has something to do.
func (s *Successors) Lacking(rotation string, now time.Time) bool {
	return s.replica.Document().OrEmpty(s.config.Domain).Succession().LacksSuccessor(rotation, now)
}

// failure returns the error of the last Make, as long as its rotation lacks the successors.
func (s *Successors) failure() error {
	if failed := s.failed.Load(); failed != nil && s.Lacking(failed.rotation, time.Now()) {
		return failed.err
	}
	return nil
}

// generateAndStore generates the successors of r, has the old root cross-sign a new root if it should, and stores them.
func (s *Successors) generateAndStore(ctx context.Context, doc *document.Document, r *document.Rotation) error {
	signer, err := s.crossSigner.openRoot(ctx, doc, r)
	if err != nil {
		return err
	}
	root, issuer, made, err := s.generator.successors(ctx, doc, r)
	var cross *document.CrossSigned
	if err == nil && signer != nil {
		cross, err = s.crossSigner.sign(ctx, signer, root.Certificate, r)
	}
	if err != nil {
		s.deleter.deleteUnused(ctx, made...)
		return err
	}
	return s.add(ctx, r, root, issuer, cross)
}

// add checks the successors and adds them to the document. It deletes keys that no document can refer to.
func (s *Successors) add(
	ctx context.Context, seen *document.Rotation, root, issuer *document.Made, cross *document.CrossSigned,
) error {
	td := s.config.Domain
	mayBeStored := false
	err := s.replica.ChangeAsLeader(ctx, func(next *document.Document) error {
		state := next.State(td)
		r := state.Rotation
		if r == nil || r.ToRoot != seen.ToRoot || r.ToIssuer != seen.ToIssuer ||
			!state.Succession().LacksSuccessor(seen.ID, time.Now()) {
			return replica.ErrUnchanged // the rotation finished, or another replica was faster
		}
		if r.Kind == document.KindIssuer && underOtherRoot(next, s.config.Domain, issuer.Certificate) {
			return errors.New("the active root was changed concurrently")
		}
		state.DropIssuer(r.ToIssuer)
		r.ToIssuer = ""
		if err := next.AddSuccessors(td, s.config.Sealer, root, issuer); err != nil {
			return err
		}
		if root != nil {
			s.generator.SetSVIDKeyType(next)
		}
		if cross != nil {
			state.AddCrossSigned(*cross)
		}
		mayBeStored = true
		return s.cache.Try(ctx, next, state.Authorities.Get(document.KindIssuer, r.ToIssuer))
	})
	id := fmt.Sprintf("%x", issuer.Certificate.SubjectKeyId)
	stored := s.replica.Document().OrEmpty(td).Authorities.Get(document.KindIssuer, id)
	// A write that failed may still have reached the store, so the keys then stay.
	if stored == nil && (!mayBeStored || err == nil) {
		s.deleter.deleteUnused(ctx, issuer.Key)
		if root != nil {
			s.deleter.deleteUnused(ctx, root.Key)
		}
	}
	return err
}

// underOtherRoot reports whether an issuer's certificate is not under the document's active root.
func underOtherRoot(doc *document.Document, td trust.Domain, issuer *x509.Certificate) bool {
	root, err := doc.Active(td, document.KindRoot)
	return err != nil || document.RootOf([]*x509.Certificate{issuer}) != root.ID
}
