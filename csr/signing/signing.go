// Package signing turns authorized requests into certificates, and tells the ledger who holds them. Every API that
// issues X.509-SVIDs to workloads calls [Pipeline.Sign], so that each keeps the same order: an expiry is reserved
// before it is promised, an intent is logged before it is signed, and a certificate is recorded before it is delivered.
//
// The package authorizes nothing, and knows no wire format. A caller must count its call with evidence.Enter when it
// chooses the issuer, and leave only after Sign has returned, so that rotations wait for the call. A certificate for a
// Secret is the exception; see Order.InSecret.
package signing

import (
	"context"
	"iter"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

// Order is an authorized request for one certificate. Sign sets either Certificate or Err.
type Order struct {
	API       string // labels the certificate in the hub's counts
	ID        trust.ID
	Issuer    *ca.Issuer // Sign replaces it if the certificate must be shortened
	Template  Template
	Recipient Recipient // not used if InSecret is set
	// InSecret marks a certificate for a Secret. Rotations follow those in package rotate/secrets, so the ledger does
	// not learn of it, and its long lifetime lengthens no wait for lost consumers.
	InSecret bool

	Certificate *ca.Certificate
	// Err is an error of the template or of package ca, or the Cause of a Withdrawal. A failed reservation matches
	// ca.ErrNotReady.
	Err error
}

// Recipient is the client or the agent that gets a certificate.
type Recipient interface {
	// Record enters the certificate into the ledger, in the way that suits the evidence which its holder can give.
	Record(ctx context.Context, ledger *evidence.Ledger, cert *ca.Certificate)
}

// Pipeline signs orders. It is safe for concurrent use.
type Pipeline struct {
	Agents  *hub.Hub // has the ledger, and counts the certificates
	Sampler *ca.Sampler
}

// Sign issues a certificate for each order, or sets its error. It draws the next order only after it has linted the
// previous one, so a caller may authorize them as they are drawn. All issuers must have the same audit log.
func (p Pipeline) Sign(ctx context.Context, orders iter.Seq[*Order], pacer Pacer) {
	b := &batch{pacer: pacer}
	for o := range orders {
		// 1. Reserve the certificate's expiry with the other replicas.
		o.Err = nil
		if !o.InSecret {
			o.Err = p.reserve(ctx, o)
		}
		// 2. Lint the certificate, as it will be signed.
		if o.Err == nil {
			o.Err = o.Template.AddTo(&b.drafts, o.Issuer)
		}
		if o.Err == nil {
			b.orders = append(b.orders, o)
		}
	}

	// 3. Log all intents with one sync. Each token permits one signature.
	var err error
	b.tokens, err = b.drafts.Prepare()
	if err != nil {
		b.failAll(err)
		return
	}

	// 4. Sign.
	b.signAll(ctx)

	// 5. Record who gets each certificate, before it is delivered.
	for _, o := range b.orders {
		if o.Err != nil {
			continue
		}
		p.Sampler.Offer(o.Certificate) // it verifies some certificates, as a peer would
		if !o.InSecret {
			p.Agents.Issuances.Add(o.API, o.ID.String(), o.Certificate.NotAfter)
			o.Recipient.Record(ctx, p.Agents.Ledger(), o.Certificate)
		}
	}
}

// reserve makes sure that the other replicas know how late this replica's certificates may expire. If a later expiry
// cannot be announced, it gives the order an issuer that shortens the certificate.
func (p Pipeline) reserve(ctx context.Context, o *Order) error {
	notAfter, err := o.Template.NotAfter(o.Issuer)
	if err != nil {
		return err
	}
	until, err := p.Agents.Ledger().Reserve(ctx, notAfter)
	if err != nil {
		return notReady{err}
	}
	if !until.IsZero() {
		o.Issuer = o.Issuer.Until(until)
	}
	return nil
}

// notReady makes an error match ca.ErrNotReady, and keeps its text.
type notReady struct{ error }

func (e notReady) Unwrap() []error { return []error{ca.ErrNotReady, e.error} }
