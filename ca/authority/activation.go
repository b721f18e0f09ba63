package authority

import (
	"context"
	"crypto/x509"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/pki"
)

// A new issuer is activated in two steps. A verifier that checks CRLs rejects every leaf of an issuer whose CRL it
// lacks, so the CRL must be distributed before the first leaf. An issuer that an admin or a parent CA supplied is
// Wanted: it is activated as soon as every server and its agents have the CRL. An issuer that the server created waits
// until it is due. In this file, next is the prepared issuer, and using is the active issuer or its certificate.

// reconnect is how long agents may need to reconnect after a start; they retry within 90 seconds. The server may have
// stopped before the CRL of a prepared issuer was distributed.
const reconnect = 2 * time.Minute

// due reports whether a prepared issuer should be activated. That is once every consumer last seen before it was
// prepared, which may lack its CRL, has only expired leaves; or sooner if the active issuer is about to expire.
func (a *Manager) due(next *document.Authority, using *x509.Certificate, now time.Time) bool {
	lead := a.lead(using)
	return (now.Sub(next.Created) >= lead && now.Sub(a.running) >= reconnect) || using.NotAfter.Sub(now) < lead
}

// announced returns a pendingError if the next issuer's CRL has not reached all servers, agents and siblings. It
// returns nil regardless once the active issuer is about to expire.
func (a *Manager) announced(
	ctx context.Context, next *document.Authority, using *x509.Certificate, now time.Time,
) error {
	why := a.announce(ctx)
	if why == nil && a.siblings != nil {
		why = a.siblings.CheckIssuer(next)
	}
	if why != nil && using.NotAfter.Sub(now) >= a.lead(using) {
		return &pendingError{next.ID, why}
	}
	return nil
}

// lead returns how long an issuer is prepared before it signs: the longest leaf lifetime, but at most a sixth of the
// lifetime of cert. An issuer with less time left than that is "about to expire".
func (a *Manager) lead(cert *x509.Certificate) time.Duration {
	return min(MaxTTL(a.config.Profiles), pki.Lifetime(cert)/6)
}

// prepare creates the next issuer under the active root. Verifiers need only its CRL in advance, because each leaf is
// sent with its issuer.
func (a *Manager) prepare(ctx context.Context) error {
	err := a.createSuccessor(ctx, func(
		next *document.Document, key document.Key, cert *x509.Certificate,
	) (*document.Authority, error) {
		err := next.Prepare(a.config.Domain, key, a.config.Sealer, cert)
		return next.Prepared(a.config.Domain), err
	})
	if next := a.Document().Prepared(a.config.Domain); err == nil && next != nil {
		a.config.Logger.Info("next issuer prepared; it starts signing once its CRL is distributed", "issuer", next.ID)
	}
	return err
}

// changer changes the document. It is Change or ChangeAsLeader.
type changer func(ctx context.Context, f func(next *document.Document) error) error

// activate makes a prepared issuer the active one. After a crash it is either still prepared or active at the next
// start.
func (a *Manager) activate(ctx context.Context, change changer, id string) error {
	if err := a.vetPrepared(id); err != nil {
		return err
	}
	if using := a.issuer.Load(); using != nil {
		if err := a.awaitClusters(id, using.Certificate(), time.Now()); err != nil {
			return err
		}
	}
	return change(ctx, func(next *document.Document) error {
		replaced := ""
		if active, err := next.Active(a.config.Domain, document.KindIssuer); err == nil {
			prepared := next.Prepared(a.config.Domain)
			r := a.stateOf(next).Rotation
			if active.ID == id && prepared == nil {
				return replica.ErrUnchanged // another replica was faster
			}
			// While this issuer waited for its CRL, a rotation may have switched roots. It must not switch them back.
			switched := r != nil && r.Kind == document.KindRoot && active.RootID() == r.ToRoot
			if switched && prepared != nil && prepared.RootID() == r.FromRoot {
				return &pendingError{id, fmt.Errorf("rotation %s has left its root", r.ID)}
			}
			replaced = active.ID
		}
		if err := next.Promote(a.config.Domain, id); err != nil {
			return err
		}
		x, err := next.Active(a.config.Domain, document.KindIssuer)
		if err != nil {
			return err
		}
		next.State(a.config.Domain).Succession().Renewed(replaced, x.ID)
		return a.cache.Try(ctx, next, x)
	})
}

// Consumers says whether the consumers are ready for an issuer that is activated outside a rotation.
type Consumers interface {
	// VetIssuer returns why consumers would reject the issuer, or nil.
	VetIssuer(doc *document.Document, next *document.Authority) error
	// PolledBy returns when the programs that poll their files have read its CRL; zero if none needs waiting for.
	PolledBy(doc *document.Document, next *document.Authority) time.Time
}

// Vet sets the Consumers that are asked before an issuer is activated outside a rotation. Call it before Run.
func (a *Manager) Vet(c Consumers) { a.consumers = c }

// PollingError means that a prepared issuer waits only for the programs that poll their files to load its CRL.
type PollingError struct{ Until time.Time }

// Error implements error.
func (e PollingError) Error() string {
	return wait.FileReaders + " have until " + text.Time(e.Until) + " to load it"
}

// Siblings knows about the other CAs under the same roots. Its errors name them.
type Siblings interface {
	// CheckIssuer returns an error while their consumers may lack an issuer's root or CRL.
	CheckIssuer(*document.Authority) error
	// CheckRemoval returns an error while they may have certificates under a root.
	CheckRemoval(root string) error
}

// WaitFor sets the Siblings that are asked before an issuer is activated, or a root is removed, outside a rotation.
// Call it before Run.
func (a *Manager) WaitFor(s Siblings) { a.siblings = s }

// siblingsUse reports whether a root that was removed from the plugged-in files has to stay for a sibling.
func (a *Manager) siblingsUse(root string) bool {
	if a.siblings == nil {
		return false
	}
	err := a.siblings.CheckRemoval(root)
	if err != nil {
		a.config.Logger.Warn("a root that the issuer files no longer list stays trusted", "reason", err.Error())
	}
	return err != nil
}

// rejectedError is the reason of a pendingError whose issuer some consumers would reject.
type rejectedError struct{ error }

// vetPrepared returns a pendingError if the downstream clusters, the consumers or the siblings are not ready for a
// prepared issuer. It returns nil if the active issuer is unusable or about to expire, because waiting would then stop
// issuance.
func (a *Manager) vetPrepared(id string) error {
	doc := a.Document()
	using := a.issuer.Load()
	now := time.Now()
	next := doc.Prepared(a.config.Domain)
	if next == nil || next.ID != id || using == nil || issuerInvalid(doc, a.config.Domain, now) ||
		using.NotAfter().Sub(now) < a.lead(using.Certificate()) {
		return nil
	}
	if err := a.checkKeepsSigning(doc, next, now); err != nil {
		return &pendingError{id, err}
	}
	var polled time.Time
	if a.consumers != nil {
		if err := a.consumers.VetIssuer(doc, next); err != nil {
			return &pendingError{id, rejectedError{err}}
		}
		polled = a.consumers.PolledBy(doc, next)
	}
	if a.siblings != nil {
		if err := a.siblings.CheckIssuer(next); err != nil {
			return &pendingError{id, err}
		}
	}
	if now.Before(polled) {
		return &pendingError{id, PollingError{polled}}
	}
	return nil
}

// Announce sets the function that is called before an issuer is activated. It should return nil once the CRLs of all
// CRLSigners are distributed, or the reason why they are not. Call it before Run.
func (a *Manager) Announce(f func(context.Context) error) { a.announce = f }

// warnUnannounced logs that an issuer is activated although its CRL is not distributed.
func (a *Manager) warnUnannounced(why error) {
	if why != nil {
		a.config.Logger.Error(
			"activating the new issuer before its CRL is distributed; verifiers may briefly reject its first "+
				"certificates", "reason", why.Error())
	}
}

// HoldsPrepared checks that this server has the keys that the document's next step needs. It returns an error if this
// server cannot open a prepared issuer, or has yet to store a plugged-in key that a rotation needs. A replica
// acknowledges a document only after that, so the leader does not take the key for lost.
func (a *Manager) HoldsPrepared(ctx context.Context) error {
	doc := a.Document()
	if x := a.unsealedKey(doc); x != nil {
		return fmt.Errorf("this server has not yet stored the key of plugged-in issuer %s for the rotation", x.ID)
	}
	for next := range a.stateOf(doc).Authorities.OfKind(document.KindIssuer) {
		if next.State != document.StatePrepared {
			continue
		}
		use, err := a.cache.Open(ctx, doc, next)
		if err != nil {
			return fmt.Errorf("issuer %s is prepared but cannot be opened on this server: %w", next.ID, err)
		}
		a.cache.Keep(use)
	}
	return nil
}

// CRLSigners returns the issuers whose CRLs verifiers need, one for each name and key.
func (a *Manager) CRLSigners(ctx context.Context) ([]CRLSigner, error) {
	if err := a.MaySign(); err != nil {
		return nil, err
	}
	return a.cache.CRLSigners(ctx, a.Document())
}
