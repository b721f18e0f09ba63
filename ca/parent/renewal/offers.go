package renewal

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/parent"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// A parent offers a root by signing under it. The offer changes nothing until a rotation leads to that root.
// It is not stored: the leader learns of it from a renewal, and any replica from a probe, which is a request for a key
// that is then discarded.

// Intervals between probes.
const (
	probeIdle  = 24 * time.Hour   // of a parent that no renewal asks
	probeStuck = 10 * time.Minute // by a follower, while the leader's request stays unanswered
	probeRetry = time.Minute
	// stuckAfter is the age of an unanswered request from which followers probe.
	stuckAfter = time.Minute
)

const abandonTimeout = 3 * time.Second

// Offer is what a replica knows about the roots that the parent signs under.
type Offer struct {
	// Roots are the self-signed certificates in the last response that verify it.
	Roots []*x509.Certificate
	Chain []*x509.Certificate // the last response; nil if there was none
	Err   error               // of the last probe

	intermediate bool // Chain answers a request for an intermediate
}

// Under reports whether the parent's last response verifies against a root.
func (o Offer) Under(root *x509.Certificate) bool { return pki.Leads(o.Chain, root) }

// Offer returns the parent's last offer, without asking it.
func (r *Renewer) Offer() Offer {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.offer
}

// recordResponse stores the parent's response to a request as the current offer.
func (r *Renewer) recordResponse(chain []*x509.Certificate, request []byte) {
	csr, err := x509.ParseCertificateRequest(request)
	intermediate := err == nil && parent.PathLen(csr) > 0
	roots := slices.DeleteFunc(slices.Clone(chain[1:]), func(c *x509.Certificate) bool {
		return parent.CheckRoot(c, time.Now()) != nil || !pki.Leads(chain, c)
	})
	r.mu.Lock()
	defer r.mu.Unlock()
	r.offer = Offer{Roots: roots, Chain: chain, intermediate: intermediate}
	r.asked = time.Now()
}

// Probe asks the parent which root it signs under for a trust domain.
func (r *Renewer) Probe(ctx context.Context, td trust.Domain) Offer {
	if err := r.probe(ctx, td, r.state().Hierarchy().NeedsIntermediate(time.Now())); err != nil {
		r.mu.Lock()
		r.offer.Err = fmt.Errorf("parent %s: %s", r.config.Name, Shorten(err))
		r.asked = time.Now()
		r.mu.Unlock()
	}
	return r.Offer()
}

// probe requests an issuer for a throwaway key, and records the response. The key has the configured type, because a
// parent may sign no other.
func (r *Renewer) probe(ctx context.Context, td trust.Domain, intermediate bool) error {
	key, err := ca.GenerateKey(r.config.Authority.Generator.NextIssuerType("", ""))
	if err != nil {
		return err
	}
	request := parent.Request
	if intermediate {
		request = parent.RequestIntermediate
	}
	der, err := request(td, key)
	if err != nil {
		return err
	}
	chain, err := sign(ctx, r.config.Parent, der)
	if err != nil {
		r.abandon(ctx, r.config.Parent, der)
		return err
	}
	r.recordResponse(chain, der)
	return nil
}

// keeper is a Parent that keeps an unanswered request, and could still sign it.
type keeper interface {
	Abandon(ctx context.Context, csr []byte) error
}

// unanswered is a request that a parent may still have.
type unanswered struct {
	parent Parent
	key    string // its ID
	der    []byte
}

// recordUnanswered remembers a request for a key in the document, until abandonDiscarded finds that key gone.
func (r *Renewer) recordUnanswered(p Parent, der []byte) {
	csr, err := x509.ParseCertificateRequest(der)
	if _, keeps := p.(keeper); !keeps || err != nil {
		return
	}
	id, _ := keys.IDOf(csr.PublicKey)
	r.mu.Lock()
	defer r.mu.Unlock()
	if !slices.ContainsFunc(r.unanswered, func(u unanswered) bool { return u.key == id && u.parent == p }) {
		r.unanswered = append(r.unanswered, unanswered{p, id, der})
	}
}

// abandonDiscarded withdraws the requests whose keys are no longer pending, as after a compromise or an import.
func (r *Renewer) abandonDiscarded(ctx context.Context) {
	pending := r.state().Requests()
	var discarded []unanswered
	r.mu.Lock()
	r.unanswered = slices.DeleteFunc(r.unanswered, func(u unanswered) bool {
		gone := !slices.ContainsFunc(pending, func(q *document.RequestedIssuer) bool { return q.ID == u.key })
		if gone {
			discarded = append(discarded, u)
		}
		return gone
	})
	r.mu.Unlock()
	for _, u := range discarded {
		r.abandon(ctx, u.parent, u.der)
	}
}

// withdraw withdraws a request from a parent that keeps it, also while the server stops.
func withdraw(ctx context.Context, from Parent, der []byte) error {
	p, ok := from.(keeper)
	if !ok {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abandonTimeout)
	defer cancel()
	return p.Abandon(ctx, der)
}

// abandon withdraws a request, and logs a failure.
func (r *Renewer) abandon(ctx context.Context, from Parent, der []byte) {
	if err := withdraw(ctx, from, der); err != nil {
		r.config.Logger.Warn("cannot withdraw a request whose key was discarded", "parent", r.config.Name, "reason", Shorten(err))
	}
}

// probeIfDue probes the parent if the offer is old, and no renewal by this replica will update it.
func (r *Renewer) probeIfDue(ctx context.Context) {
	a := r.config.Authority
	every := probeIdle
	r.mu.Lock()
	asked := r.asked
	failed := r.offer.Err != nil
	r.mu.Unlock()
	renews := len(a.Sources.ExternalRoots()) > 0
	state := r.state()
	switch pending := cmp.Or(state.Requested, state.RequestedNext); {
	case renews && pending != nil && pending.ByAdmin: // the admin has it signed
		return
	case renews && pending != nil && a.IsLeader(): // this replica's renewal asks the parent
		return
	case renews && pending != nil && time.Since(pending.Created) >= stuckAfter:
		every = probeStuck
	case renews && r.config.Previous == nil: // every renewal asks this parent
		return
	case failed:
		every = probeRetry
	}
	if asked.IsZero() || time.Since(asked) >= every {
		r.Probe(ctx, a.CurrentDomain())
	}
}

var errNoCertificate = errors.New("response contains no certificate")

// sign submits a request to a parent with a timeout, and rejects an empty response.
func sign(ctx context.Context, p Parent, der []byte) ([]*x509.Certificate, error) {
	ctx, cancel := context.WithTimeout(ctx, SignTimeout)
	defer cancel()
	chain, err := p.Sign(ctx, der)
	if err == nil && len(chain) == 0 {
		err = errUnfit{errNoCertificate}
	}
	return chain, err
}

// SignOnce submits a request whose key is discarded after an error, and withdraws the request then. It returns once the
// certificate is valid.
func SignOnce(ctx context.Context, p Parent, der []byte) ([]*x509.Certificate, error) {
	chain, err := sign(ctx, p, der)
	if err != nil {
		return nil, errors.Join(err, withdraw(ctx, p, der))
	}
	awaitValidity(ctx, chain[0])
	return chain, nil
}

// awaitValidity waits for a new certificate's NotBefore. Clocks differ by seconds, and not every parent backdates.
func awaitValidity(ctx context.Context, c *x509.Certificate) {
	if ahead := time.Until(c.NotBefore); ahead > 0 && ahead <= maxAhead {
		clock.Sleep(ctx, ahead+time.Second)
	}
}
