package csr

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/csr/admission"
)

// maxSigners is how many signatures of a batch an external key makes at once, if admission slots are free.
const maxSigners = 8

// batchItem is one request of a batch. It ends with a certificate or a denial.
type batchItem struct {
	request certRequest
	expiry  time.Time // as in caller.svidExpiry

	order  order
	token  *ca.Token // permits one signature; it is not the caller's token
	cert   *ca.Certificate
	denial *Denial
	limit  admission.Scope // of the rate limit that refused it, if any
}

// batch issues the certificates of one call, of any API, with one admission slot and one sync of the logs.
type batch struct {
	*Service
	call   *IssuerCall
	caller caller
	items  []*batchItem

	reissue bool      // the server asked for these renewals
	urgent  bool      // one of the requests is urgent
	cutoff  time.Time // no request but the first is begun after it; zero for none
}

// issueOne runs a batch of one, for the APIs whose calls have a single request.
func (s *Service) issueOne(ctx context.Context, call *IssuerCall, c caller, r certRequest) *batchItem {
	item := &batchItem{request: r, expiry: c.svidExpiry}
	b := &batch{Service: s, call: call, caller: c, items: []*batchItem{item}}
	b.run(ctx)
	return item
}

// run completes every item that has no denial yet.
func (b *batch) run(ctx context.Context) {
	if end, ok := ctx.Deadline(); ok { // answer in time, so that a slow key's work is not wasted
		b.cutoff = end.Add(-time.Until(end) / 10)
	}
	if !b.admit(ctx) {
		return
	}
	defer b.admission.Release()
	prepared := b.prepare(ctx)
	b.signAll(ctx, prepared)
	for _, x := range prepared {
		if x.cert != nil {
			b.issued(ctx, b.caller, x.order.grant, x.request, x.cert)
		}
	}
}

func (b *batch) pending() []*batchItem {
	return slices.DeleteFunc(slices.Clone(b.items), func(x *batchItem) bool { return x.denial != nil })
}

// admit applies the rate limits to each request, and reports whether the rest got a slot. The batch is as urgent as its
// most urgent request.
func (b *batch) admit(ctx context.Context) bool {
	var first *admission.Request
	for _, x := range b.pending() {
		if err := ctx.Err(); err != nil { // a canceled call uses up no rate limit
			x.denial = notAdmitted(err)
			continue
		}
		r := b.admissionRequest(b.caller)
		r.Expiry = x.expiry
		if refused, scope := b.admission.Allow(r, b.reissue); refused != nil {
			x.denial = busy(refused.RetryAfter, refused.Detail)
			x.limit = scope
		} else if first == nil || r.Expiry.Before(first.Expiry) {
			first = &r
		}
	}
	if first == nil {
		return false
	}
	b.urgent = first.Urgent()
	d := notAdmitted(b.admission.Enter(ctx, *first))
	for _, x := range b.pending() {
		x.denial = d
	}
	return d == nil
}

// proceed runs before the nth request of a step. It returns a denial if there is no time left for it.
func (b *batch) proceed(ctx context.Context, n int) *Denial {
	if n == 0 {
		return nil
	}
	if !b.urgent {
		b.admission.Yield()
	}
	late := !b.cutoff.IsZero() && time.Now().After(b.cutoff)
	if late || ctx.Err() != nil {
		return busy(defaultRetry, "the call ran out of time before this request of its batch")
	}
	return nil
}

// prepare authorizes and lints each request, logs all intents, and returns the items that have a token.
func (b *batch) prepare(ctx context.Context) (prepared []*batchItem) {
	var drafts ca.Batch
	for n, x := range b.pending() {
		x.denial = b.proceed(ctx, n)
		if x.denial == nil {
			x.order, x.denial = b.authorize(ctx, b.call, b.caller, x.request)
		}
		if x.denial != nil {
			continue
		}
		if err := drafts.Add(x.order.issuer, x.order.profile, x.order.request); err != nil {
			x.denial = refusal(err)
			continue
		}
		prepared = append(prepared, x)
	}
	tokens, err := drafts.Prepare()
	for n, x := range prepared {
		if err != nil {
			x.denial = refusal(err)
		} else {
			x.token = tokens[n]
		}
	}
	if err != nil {
		return nil
	}
	return prepared
}

// signAll redeems the tokens. An external key spends its time waiting, so it gets several at once.
func (b *batch) signAll(ctx context.Context, prepared []*batchItem) {
	var next atomic.Int64
	work := func() {
		for n := int(next.Add(1)) - 1; n < len(prepared); n = int(next.Add(1)) - 1 {
			b.sign(ctx, n, prepared[n])
		}
	}
	var helpers sync.WaitGroup
	defer helpers.Wait()
	for n := 1; n < min(len(prepared), maxSigners) && !prepared[n].order.issuer.SignsInProcess(); n++ {
		if !b.admission.TryEnter() {
			break
		}
		helpers.Go(func() {
			defer b.admission.Release()
			defer b.recovered("Issue", new(error)) // the item keeps the denial that sign gave it
			work()
		})
	}
	work()
}

// errUnsigned is the result of a request whose signing panicked.
var errUnsigned = &Denial{Code: codes.Internal, Reason: ReasonInternal, Detail: "signing did not finish"}

func (b *batch) sign(ctx context.Context, n int, x *batchItem) {
	x.denial = errUnsigned
	d := b.proceed(ctx, n)
	if d == nil && len(b.items) > 1 { // the other requests have taken time since the first check
		d = b.stillAllowed(x.order.id, b.caller)
	}
	if d != nil {
		x.token.Abandon(d.Reason, d.Detail)
	} else if cert, err := x.order.issuer.Issue(ctx, x.token); err != nil {
		d = refusal(err)
	} else {
		x.cert = cert
	}
	x.denial = d
}

// progress returns how many requests need no further attention from the re-issue's pacing, and whether the server was
// too busy for others. A caller's own rate limit does not hold up other agents, but all node agents are one identity.
func (b *batch) progress() (answered int, overloaded bool) {
	for _, x := range b.items {
		own := x.limit == admission.NodeScope || (x.limit == admission.IdentityScope && !b.isNodeAgent(b.caller))
		switch {
		case x.awaitsKey(): // the agent keeps its turn
		case x.denial == nil || x.denial.Code != codes.ResourceExhausted || own:
			answered++
		default:
			overloaded = true
		}
	}
	return answered, overloaded
}
