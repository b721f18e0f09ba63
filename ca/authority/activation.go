package authority

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// Activator decides when a prepared issuer may sign outside a rotation, and makes it the active one.
//
// A new issuer is activated in two steps. A verifier that checks CRLs rejects every leaf of an issuer whose CRL it
// lacks, so the CRL must be distributed before the first leaf. An issuer that an admin or a parent CA supplied is
// Wanted: it is activated as soon as every server and its agents have the CRL. An issuer that the server created waits
// until it is due. In this file, next is the prepared issuer, and using is the active issuer or its certificate.
type Activator struct {
	domain     trust.Domain
	profiles   []*ca.Profile
	logger     *slog.Logger
	replica    *replica.Replica
	cache      *Issuers
	signing    *Signing
	downstream *DownstreamSigner

	announce  func(context.Context) error // nil result: the CRLs are distributed; see Announce
	consumers Consumers                   // see Vet; may be nil
	siblings  Siblings                    // see WaitFor; may be nil
	running   time.Time                   // when the Manager's reconcileLoop started; owned by it
}

// Consumers says whether the consumers are ready for an issuer that is activated outside a rotation.
type Consumers interface {
	// VetIssuer returns why consumers would reject the issuer, or nil.
	VetIssuer(doc *document.Document, next *document.Authority) error
	// PolledBy returns when the programs that poll their files have read its CRL; zero if none needs waiting for.
	PolledBy(doc *document.Document, next *document.Authority) time.Time
}

// Siblings knows about the other CAs under the same roots. Its errors name them.
type Siblings interface {
	// CheckIssuer returns an error while their consumers may lack an issuer's root or CRL.
	CheckIssuer(*document.Authority) error
	// CheckRemoval returns an error while they may have certificates under a root.
	CheckRemoval(root string) error
}

// Announce sets the function that is called before an issuer is activated. It should return nil once the CRLs of all
// CRLs.Signers are distributed, or the reason why they are not. Call it before Run.
func (a *Activator) Announce(f func(context.Context) error) { a.announce = f }

// Vet sets the Consumers that are asked before an issuer is activated outside a rotation. Call it before Run.
func (a *Activator) Vet(c Consumers) { a.consumers = c }

// WaitFor sets the Siblings that are asked before an issuer is activated, or a root is removed, outside a rotation.
// Call it before Run.
func (a *Activator) WaitFor(s Siblings) { a.siblings = s }

// reconnect is how long agents may need to reconnect after a start; they retry within 90 seconds. The server may have
// stopped before the CRL of a prepared issuer was distributed.
const reconnect = 2 * time.Minute

// due reports whether a prepared issuer should be activated. That is once every consumer last seen before it was
// prepared, which may lack its CRL, has only expired leaves; or sooner if the active issuer is about to expire.
func (a *Activator) due(next *document.Authority, using *x509.Certificate, now time.Time) bool {
	lead := a.lead(using)
	return (now.Sub(next.Created) >= lead && now.Sub(a.running) >= reconnect) || using.NotAfter.Sub(now) < lead
}

// announced returns a pendingError if the next issuer's CRL has not reached all servers, agents and siblings. It
// returns nil regardless once the active issuer is about to expire.
func (a *Activator) announced(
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
func (a *Activator) lead(cert *x509.Certificate) time.Duration {
	return min(MaxTTL(a.profiles), pki.Lifetime(cert)/6)
}

// changer changes the document. It is Change or ChangeAsLeader.
type changer func(ctx context.Context, f func(next *document.Document) error) error

// activate makes a prepared issuer the active one. After a crash it is either still prepared or active at the next
// start.
func (a *Activator) activate(ctx context.Context, change changer, id string) error {
	if err := a.vetPrepared(id); err != nil {
		return err
	}
	if using := a.signing.InUse(); using != nil {
		if err := a.awaitClusters(id, using.Certificate(), time.Now()); err != nil {
			return err
		}
	}
	return change(ctx, func(next *document.Document) error {
		replaced := ""
		if active, err := next.Active(a.domain, document.KindIssuer); err == nil {
			prepared := next.Prepared(a.domain)
			r := next.OrEmpty(a.domain).Rotation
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
		if err := next.Promote(a.domain, id); err != nil {
			return err
		}
		x, err := next.Active(a.domain, document.KindIssuer)
		if err != nil {
			return err
		}
		next.State(a.domain).Succession().Renewed(replaced, x.ID)
		return a.cache.Try(ctx, next, x)
	})
}

// vetPrepared returns a pendingError if the downstream clusters, the consumers or the siblings are not ready for a
// prepared issuer. It returns nil if the active issuer is unusable or about to expire, because waiting would then stop
// issuance.
func (a *Activator) vetPrepared(id string) error {
	doc := a.replica.Document()
	using := a.signing.InUse()
	now := time.Now()
	next := doc.Prepared(a.domain)
	if next == nil || next.ID != id || using == nil || issuerInvalid(doc, a.domain, now) ||
		using.NotAfter().Sub(now) < a.lead(using.Certificate()) {
		return nil
	}
	if err := a.checkKeepsSigning(doc, next, now); err != nil {
		return &pendingError{id, err}
	}
	if err := a.checkVerifiers(doc, next, now); err != nil {
		return &pendingError{id, err}
	}
	return nil
}

// checkVerifiers returns why the consumers or the siblings are not ready for a prepared issuer, or nil.
func (a *Activator) checkVerifiers(doc *document.Document, next *document.Authority, now time.Time) error {
	var polled time.Time
	if a.consumers != nil {
		if err := a.consumers.VetIssuer(doc, next); err != nil {
			return rejectedError{err}
		}
		polled = a.consumers.PolledBy(doc, next)
	}
	if a.siblings != nil {
		if err := a.siblings.CheckIssuer(next); err != nil {
			return err
		}
	}
	if now.Before(polled) {
		return PollingError{polled}
	}
	return nil
}

// distributed returns nil once a new issuer of Secrets may sign. It makes no exception for an issuer that is about to
// expire, because the issuer of SVIDs can sign meanwhile.
func (a *Activator) distributed(
	ctx context.Context, doc *document.Document, next *document.Authority, now time.Time,
) error {
	cert, err := next.X509()
	if err == nil {
		err = a.announce(ctx)
	}
	if err != nil {
		return err
	}
	if err := a.checkVerifiers(doc, next, now); err != nil {
		return err
	}
	return a.awaitClusters(next.ID, cert, now)
}

// checkKeepsSigning returns an error if the active issuer signs the issuers of the downstream clusters, and the
// prepared issuer next could not.
func (a *Activator) checkKeepsSigning(doc *document.Document, next *document.Authority, now time.Time) error {
	td := a.domain
	if !rootIsExternal(a.replica.Document(), td) || !doc.OrEmpty(td).Hierarchy().NeedsIntermediate(now) ||
		a.downstream.SignsIssuers() != nil {
		return nil
	}
	if err := doc.CheckIntermediate(td, next); err != nil {
		return rejectedByClusters{err}
	}
	return nil
}

var errUndistributed = errors.New("the parent has not confirmed that every cluster has it; see `chancery downstream " +
	"list` there")

// awaitClusters returns a pendingError while another cluster of the fleet may lack the CRL of the prepared issuer id.
// It does not wait if using, the active issuer's certificate, is not yet valid or is about to expire.
func (a *Activator) awaitClusters(id string, using *x509.Certificate, now time.Time) error {
	if now.Before(using.NotBefore) || using.NotAfter.Sub(now) < a.lead(using) {
		return nil
	}
	s := a.replica.Document().OrEmpty(a.domain)
	if s.Parent != nil && !s.Parent.Distributed(id) {
		return &pendingError{id, errUndistributed}
	}
	next := s.Authorities.Get(document.KindIssuer, id)
	for i := range s.Downstream {
		x := &s.Downstream[i]
		silent := next != nil && x.Contact.Before(next.Created) && now.Sub(x.Contact) > document.SilentAfter
		loading := x.Report != nil && x.Report.LoadingCRLs
		mayLackCRL := silent || loading
		// Proxies get CRLs only while something is revoked, so a missing CRL does no harm at other times.
		if mayLackCRL && x.Counts(now) && s.Revoking(now) {
			return &pendingError{id, fmt.Errorf("workloads of cluster %s may lack it", s.Downstream.Name(x))}
		}
	}
	return nil
}

// siblingsUse reports whether a root that was removed from the plugged-in files has to stay for a sibling.
func (a *Activator) siblingsUse(root string) bool {
	if a.siblings == nil {
		return false
	}
	err := a.siblings.CheckRemoval(root)
	if err != nil {
		a.logger.Warn("a root that the issuer files no longer list stays trusted", "reason", err.Error())
	}
	return err != nil
}

// warnUnannounced logs that an issuer is activated although its CRL is not distributed.
func (a *Activator) warnUnannounced(why error) {
	if why != nil {
		a.logger.Error(
			"activating the new issuer before its CRL is distributed; verifiers may briefly reject its first "+
				"certificates", "reason", why.Error())
	}
}
