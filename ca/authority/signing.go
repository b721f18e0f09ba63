package authority

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/trust"
)

// Signing hands out the issuers that sign SVIDs. There are two while a migration or a rotation has moved only some
// identities: the active issuer signs for those that have not moved, and the second issuer for the others.
//
// Readers take no lock, and never call the store. Only follow and swap write, under the replica's change lock.
type Signing struct {
	config  Config
	replica *replica.Replica
	cache   *Issuers

	issuer   atomic.Pointer[ca.Issuer]   // the active issuer
	inUse    atomic.Pointer[KeyedIssuer] // the same issuer, with its key
	pair     atomic.Pointer[Pair]        // the same issuer, with a migration's second issuer
	noIssuer atomic.Pointer[error]       // why there is no issuer
	used     func()                      // see OnUse
}

// Issuer returns the active issuer, or the reason why nothing can be issued.
func (s *Signing) Issuer() (*ca.Issuer, error) { return s.usable(s.issuer.Load()) }

// Issuers returns the issuers that may sign now, all from one version of the document. The error explains why nothing
// can be issued. An unusable second issuer is no error, because it affects only the identities that have moved.
func (s *Signing) Issuers() (*Pair, error) {
	stored := s.pair.Load()
	if stored == nil {
		_, err := s.usable(nil)
		return nil, err
	}
	first, err := s.usable(stored.First.Issuer)
	if err != nil {
		return nil, err
	}
	current := *stored
	current.First.Issuer = first
	if stored.Second.Issuer != nil {
		current.Second.Issuer, current.SecondErr = s.usable(stored.Second.Issuer)
	}
	if stored.predecessor != nil {
		current.predecessor, _ = s.usable(stored.predecessor) // without it, the successor signs for everyone
	}
	if current.sameIssuers(stored) { // the ordinary case allocates nothing
		return stored, nil
	}
	return new(current), nil
}

func (p *Pair) sameIssuers(o *Pair) bool {
	return p.First.Issuer == o.First.Issuer && p.Second.Issuer == o.Second.Issuer && p.predecessor == o.predecessor
}

// IssuerFor maps an identity in any of the CA's trust domains to the domain in which it now gets certificates, and
// returns the issuer for it.
func (s *Signing) IssuerFor(id trust.ID) (*ca.Issuer, trust.ID, error) {
	p, err := s.Issuers()
	if err != nil {
		return nil, id, err
	}
	return p.For(id)
}

// CurrentDomain returns the trust domain of the CA's newest document.
func (s *Signing) CurrentDomain() trust.Domain {
	return s.replica.Document().CurrentDomain(s.config.Domain)
}

// usable checks that an issuer may sign now, and caps the expiry of its certificates while the store has not confirmed
// the document. i may be nil.
func (s *Signing) usable(i *ca.Issuer) (*ca.Issuer, error) {
	if why := s.replica.MaySign(); why != nil {
		return nil, why
	}
	switch why := s.noIssuer.Load(); {
	case i == nil && why != nil:
		return nil, s.withExpiredRoots(*why)
	case i == nil:
		return nil, errors.New("no issuer yet")
	}
	if err := checkValidity(i, time.Now()); err != nil {
		return nil, s.withExpiredRoots(err)
	}
	return s.bounded(i, time.Now())
}

// bounded caps an issuer if the store has not confirmed the document; see Issuers.Bounded.
func (s *Signing) bounded(i *ca.Issuer, now time.Time) (*ca.Issuer, error) {
	confirmed, _ := s.replica.Fresh()
	return s.cache.Bounded(i, s.replica.Document().OrEmpty(s.config.Domain), confirmed, now)
}

// expiredRoots returns an error if all roots of the current trust domain have expired.
func (s *Signing) expiredRoots(now time.Time) error {
	bundle, err := s.replica.Document().Bundle(s.config.Domain)
	if err != nil {
		return nil
	}
	return advice.ExpiredRoots(bundle.Roots(), now)
}

// withExpiredRoots adds the expiry of the roots to the reason why there is no issuer, if that is the cause.
func (s *Signing) withExpiredRoots(err error) error {
	if expired := s.expiredRoots(time.Now()); expired != nil {
		return fmt.Errorf("%w; %w", err, expired)
	}
	return err
}

// InUse returns the active issuer, even if it has expired, or nil if there is none. It is not for signing.
func (s *Signing) InUse() *ca.Issuer { return s.issuer.Load() }

// SecondIssuerErr returns an error if the second issuer is unusable.
func (s *Signing) SecondIssuerErr() error {
	if p := s.pair.Load(); p != nil {
		return p.SecondErr
	}
	return nil
}

// Expiries returns the expiry of each certificate that the CA depends on, by its name in metrics.
func (s *Signing) Expiries() map[string]time.Time {
	if p := s.pair.Load(); p != nil {
		return p.Expiries()
	}
	return map[string]time.Time{}
}

// OnUse sets a function that is called whenever the issuer or its roots change. It must not block. Call it before Run.
func (s *Signing) OnUse(f func()) { s.used = f }

// follow switches to the active issuer of a newly adopted document. If that issuer cannot be opened, issuing stops: a
// server never falls back to another issuer. The caller holds the change lock.
func (s *Signing) follow(ctx context.Context, doc *document.Document) {
	use, err := s.activeOf(ctx, doc)
	current := s.inUse.Load()
	switch {
	case err == nil && current != nil && current.Issuer == use.Issuer:
		s.updatePair(ctx)
	case err == nil:
		s.swap(ctx, use)
	default:
		why := s.noIssuer.Swap(&err)
		s.inUse.Store(nil)
		s.pair.Store(nil)
		if had := s.issuer.Swap(nil) != nil; had || why == nil || (*why).Error() != err.Error() {
			s.config.Logger.Error("cannot issue certificates: the active issuer is unusable on this server",
				"reason", err.Error())
		}
	}
}

// activeOf opens and checks the document's active issuer, reusing the current one if it matches.
func (s *Signing) activeOf(ctx context.Context, doc *document.Document) (KeyedIssuer, error) {
	x, err := doc.Active(s.config.Domain, document.KindIssuer)
	if err == nil {
		err = s.replica.Ours(doc)
	}
	if err != nil {
		return KeyedIssuer{}, err
	}
	if current := s.inUse.Load(); current != nil && s.cache.Is(current.Issuer, doc, x) {
		return *current, nil
	}
	use, err := s.cache.Open(ctx, doc, x)
	if err != nil {
		return KeyedIssuer{}, err
	}
	return use, s.cache.Check(use.Issuer)
}

// swap starts using an issuer. The caller holds the change lock or has exclusive access.
func (s *Signing) swap(ctx context.Context, use KeyedIssuer) {
	i := use.Issuer
	s.cache.Keep(use)
	s.inUse.Store(&use)
	s.issuer.Store(i)
	s.updatePair(ctx)
	s.config.Logger.Info("issuer in use", "issuer", i.SKI(), "not_after", i.NotAfter().UTC(), "generation",
		i.Bundle().Generation())
	s.used()
}

// updatePair pairs the active issuer with the second issuer of the current document, and logs what has changed.
func (s *Signing) updatePair(ctx context.Context) {
	before := cmp.Or(s.pair.Load(), new(Pair))
	after := s.cache.Pair(ctx, s.replica.Document(), *s.inUse.Load(), before)
	s.pair.Store(after)
	if err := after.SecondErr; err != nil && err.Error() != fmt.Sprint(before.SecondErr) {
		s.config.Logger.Error("cannot issue certificates for the identities that have moved", "reason", err.Error())
	}
	if second := after.Second.Issuer; second != nil && second != before.Second.Issuer {
		s.config.Logger.Info("second issuer in use for its share of the identities",
			"issuer", second.SKI(), "trust_domain", second.Domain().String(), "not_after", second.NotAfter().UTC())
	}
}
