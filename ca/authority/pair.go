package authority

import (
	"context"
	"crypto/x509"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// Pair holds the signing issuers of one document version: the active issuer and, in the phase issue of a
// migration or a partial rotation, the second one. It is immutable.
type Pair struct {
	First     KeyedIssuer
	Second    KeyedIssuer // its Issuer is nil if there is none
	SecondErr error       // why a required second issuer is missing

	lineage     trust.Domain // the lineage's key
	state       *document.DomainState
	predecessor *ca.Issuer                                // see Held
	trial       func(context.Context) (*ca.Issuer, error) // see Trial
}

// Held returns the predecessor while a rotation is paused because programs fail (Rotation.Held), and otherwise nil. The
// predecessor then signs for every identity that has not moved to the successor yet.
func (p *Pair) Held() *ca.Issuer { return p.predecessor }

// Moved reports whether an issuer, given by its ID, is on the successor's side of the rotation in progress.
func (p *Pair) Moved(issuer string) bool {
	r := p.state.Rotation
	x := p.state.Authorities.Get(document.KindIssuer, issuer)
	if r == nil || x == nil {
		return false
	}
	underNewRoot := r.Kind == document.KindRoot && x.RootID() == r.ToRoot
	return x.ID == r.ToIssuer || underNewRoot
}

// Trial returns the successor of a rotation if it does not sign SVIDs yet, and otherwise nil. It is only for trial
// certificates, with which probes test whether a listener has the new root. They are the one exception to the rule that
// a root signs only after it is distributed.
func (p *Pair) Trial(ctx context.Context) (*ca.Issuer, error) {
	if p.trial == nil {
		return nil, nil
	}
	return p.trial(ctx)
}

// addRotation gives a pair the issuers that Trial and Held return. If the predecessor cannot be opened, the successor
// signs for everyone, which is better than signing nothing.
func (h *Issuers) addRotation(ctx context.Context, d *document.Document, p *Pair) {
	open := func(ctx context.Context, x *document.Authority) (*ca.Issuer, error) {
		use, err := h.Open(ctx, d, x)
		if err == nil && !p.state.Succession().KeepsIssuerKey() { // the cache has one entry for a key
			h.Keep(use)
		}
		return use.Issuer, err
	}
	r := p.state.Rotation
	if r == nil {
		return
	}
	if x := p.state.Succession().Successor(); !r.HasSigned() && x != nil && x.Tainted == nil {
		p.trial = func(ctx context.Context) (*ca.Issuer, error) { return open(ctx, x) }
	}
	if x := p.state.Succession().Predecessor(); r.Held && x != nil && x.Tainted == nil {
		p.predecessor, _ = open(ctx, x)
	}
}

// Pair returns the pair of a document, given its active issuer first. It opens the second issuer, if any. If the
// previous pair has the same one, it is not checked again.
func (h *Issuers) Pair(ctx context.Context, d *document.Document, first KeyedIssuer, previous *Pair) *Pair {
	line, _ := d.LineageKey(h.config.Domain)
	p := &Pair{First: first, lineage: line, state: d.State(line)}
	h.addRotation(ctx, d, p)
	x := p.state.Succession().Second()
	if x == nil {
		return p
	}
	if previous.Second.Issuer != nil && h.Is(previous.Second.Issuer, d, x) {
		p.Second = previous.Second
		return p
	}
	second, err := h.Open(ctx, d, x)
	if err == nil {
		err = h.Check(second.Issuer)
	}
	if err != nil {
		whose := fmt.Sprintf("the migration's target trust domain %s", x.DomainOf(line))
		if p.state.Rotation.Migration == nil {
			whose = "the new root"
		}
		p.SecondErr = fmt.Errorf("the issuer of %s cannot be used on this server: %w", whose, err)
		return p
	}
	h.Keep(second)
	p.Second = second
	return p
}

// SinglePair returns a pair with only one issuer.
func SinglePair(i *ca.Issuer) *Pair {
	return &Pair{First: KeyedIssuer{Issuer: i}, lineage: i.Domain(), state: new(document.DomainState)}
}

// Has reports whether a trust domain belongs to this CA.
func (p *Pair) Has(td trust.Domain) bool {
	return td == p.First.Domain() || p.First.Bundle().Of(td) != nil
}

// For maps an identity in any of the CA's trust domains to the domain in which it now gets certificates, and returns
// the issuer for it.
func (p *Pair) For(id trust.ID) (*ca.Issuer, trust.ID, error) {
	mapped := id
	if domain := p.state.DomainFor(p.lineage, id); domain != id.Domain() {
		mapped = id.WithDomain(domain)
	}
	i, err := p.As(mapped)
	return i, mapped, err
}

// Allows returns an error if an identity cannot be issued exactly as named. It is for callers that must get the
// requested name or nothing. During a migration the source domain is allowed until it stops issuing, and the target
// domain once it starts.
func (p *Pair) Allows(id trust.ID) error {
	issuedIn := p.state.DomainFor(p.lineage, id)
	r := p.state.Rotation
	migrates := func(td string) bool { return r.Migration != nil && (td == r.Migration.From || td == r.Migration.To) }
	switch {
	case id.Domain() == issuedIn:
		return nil
	case p.state.Succession().Second() != nil && migrates(id.Domain().String()): // As reports an unusable issuer
		return nil
	case r != nil && r.Migration != nil:
		return fmt.Errorf("%s is not issued in phase %s of the migration from trust domain %s to %s; request %s",
			id, r.Phase, r.Migration.From, r.Migration.To, id.WithDomain(issuedIn))
	}
	return fmt.Errorf("%s is no longer issued, or not yet; request %s", id, id.WithDomain(issuedIn))
}

// As returns the issuer for an identity's own trust domain, regardless of a migration's share. In a partial
// rotation, both issuers have that domain, and the share decides. The CA's own identities then stay with the
// predecessor, because every client depends on them.
func (p *Pair) As(id trust.ID) (*ca.Issuer, error) {
	r := p.state.Rotation
	moved := r != nil && r.Partial != nil && r.Phase == document.PhaseIssue && !ca.IsOwn(id) && r.Gives(id)
	switch domain := id.Domain(); {
	case domain == p.First.Domain() && !moved:
		return p.First.Issuer, nil
	case p.Second.Issuer != nil && domain == p.Second.Domain():
		return p.Second.Issuer, nil
	case p.SecondErr != nil:
		return nil, fmt.Errorf("%w: %w", ca.ErrNotReady, p.SecondErr)
	default:
		return nil, fmt.Errorf("%w: no issuer signs for trust domain %s", ca.ErrNotReady, domain)
	}
}

// Expiries returns the expiry of each certificate that the CA depends on, by its name in metrics.
func (p *Pair) Expiries() map[string]time.Time {
	out := map[string]time.Time{}
	add := func(kind string, certs []*x509.Certificate) {
		for _, x := range certs {
			out[fmt.Sprintf("%s %x", kind, pki.KeyID(x))] = x.NotAfter
		}
	}
	belowRoot := func(path []*x509.Certificate) []*x509.Certificate { return path[:len(path)-1] }
	add("issuer", belowRoot(p.First.Path()))
	add("root", p.First.Bundle().All())
	if p.Second.Issuer != nil {
		add("issuer", belowRoot(p.Second.Path()))
	}
	return out
}
