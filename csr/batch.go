package csr

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/csr/admission"
	"github.com/chancery-project/chancery/sync/hub"
)

// maxSigners is how many signatures of a batch an external key makes at once, if admission slots are free.
const maxSigners = 8

// batch paces the requests of one call, which share an admission slot and a deadline.
type batch struct {
	*Service
	issuers *IssuerCall // nil if the server has no issuer
	caller  caller

	reissue *hub.ReissueCall // not nil if the server asked for these renewals
	several bool             // the call has more than one request
	urgent  bool             // one of the requests is urgent
	cutoff  time.Time        // after this time, only the first request is begun; zero for no limit
}

// admit applies the rate limits to each request, and then waits for one slot for the requests that are within the
// limits. It returns a result for each request, and whether it got the slot. The batch is as urgent as its most urgent
// request.
func (b *batch) admit(ctx context.Context, requests []certRequest) (results []result, admitted bool) {
	b.several = len(requests) > 1
	// Keep the last tenth of the time for the answer, so that a slow key's work is not wasted.
	if end, ok := ctx.Deadline(); ok {
		b.cutoff = end.Add(-time.Until(end) / 10)
	}
	results = make([]result, len(requests))
	entry := b.admissionRequest(b.caller)
	var expiries []time.Time // of the requests within the limits
	for i := range requests {
		r := &results[i]
		r.request = &requests[i]
		entry.Expiry = r.request.expiry
		r.denial, r.limit = b.checkRate(ctx, r.request, entry)
		if r.denial == nil {
			expiries = append(expiries, entry.Expiry)
		}
	}
	if len(expiries) == 0 {
		return results, false
	}
	entry.Expiry = slices.MinFunc(expiries, time.Time.Compare)
	b.urgent = entry.Urgent()
	if d := notAdmitted(b.admission.Enter(ctx, entry)); d != nil {
		denyAll(undenied(results), d)
		return results, false
	}
	return results, true
}

// checkRate counts a request against the rate limits, unless it is invalid or its call is canceled. It also returns the
// scope of the limit that refuses it, if any.
func (b *batch) checkRate(ctx context.Context, r *certRequest, entry admission.Request) (*Denial, admission.Scope) {
	var none admission.Scope
	if d := cmp.Or(r.invalid, notAdmitted(ctx.Err())); d != nil {
		return d, none
	}
	if refused, scope := b.admission.Allow(entry, b.reissue != nil); refused != nil {
		return busy(refused.RetryAfter, refused.Detail), scope
	}
	return nil, none
}

// proceed runs before the nth request of the batch is authorized, and again before it is signed. It lets urgent callers
// overtake the batch, and returns a denial if there is no time left. The first request always proceeds.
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

// signature is a certificate, or why it was not signed.
type signature struct {
	cert   *ca.Certificate
	denial *Denial
}

// errUnsigned is the result of a request whose signing panicked.
var errUnsigned = &Denial{Code: codes.Internal, Reason: ReasonInternal, Detail: "signing did not finish"}

// signAll redeems the token of each request. With a key in another process or device, most of the time is spent
// waiting. So helpers sign concurrently, each with an admission slot of its own.
func (b *batch) signAll(ctx context.Context, linted []*result, tokens []*ca.Token) []signature {
	signed := slices.Repeat([]signature{{denial: errUnsigned}}, len(linted))
	var next atomic.Int64
	work := func() {
		for n := int(next.Add(1)) - 1; n < len(linted); n = int(next.Add(1)) - 1 {
			signed[n] = b.sign(ctx, n, &linted[n].order, tokens[n])
		}
	}
	var helpers sync.WaitGroup
	defer helpers.Wait()
	for n := 1; n < min(len(linted), maxSigners) && !linted[n].order.issuer.SignsInProcess(); n++ {
		if !b.admission.TryEnter() {
			break
		}
		helpers.Go(func() {
			defer b.admission.Release()
			defer b.recovered("Issue", new(error))
			work()
		})
	}
	work()
	return signed
}

// sign redeems the token of the nth order, or abandons it.
func (b *batch) sign(ctx context.Context, n int, o *order, token *ca.Token) signature {
	d := b.proceed(ctx, n)
	if d == nil && b.several { // the other requests have taken time since the first check
		d = b.stillAllowed(o.id, b.caller)
	}
	if d != nil {
		token.Abandon(d.Reason, d.Detail)
		return signature{denial: d}
	}
	cert, err := o.issuer.Issue(ctx, token)
	if err != nil {
		return signature{denial: refusal(err)}
	}
	return signature{cert: cert}
}

// beginReissue sets b.reissue if the call is part of a re-issue, in which the server tells its agents in turn to
// replace their SVIDs early.
func (b *batch) beginReissue(requests []certRequest) {
	renews := func(r certRequest) bool { return r.api == apiNative && !r.expiry.IsZero() }
	if slices.ContainsFunc(requests, renews) {
		b.reissue = b.agents.Reissuer.Begin(b.caller.ID.String(), b.caller.location())
	}
}

// endReissue tells the hub how many requests of a re-issue were answered, so that the next agent gets its turn, and
// whether the server was too busy for any. A request that exceeded its caller's own rate limit counts as answered,
// because that limit holds up no other agent. All node agents share one identity, so for them only the node's limit is
// their own.
func (b *batch) endReissue(results []result) {
	if b.reissue == nil {
		return
	}
	answered := 0
	overloaded := false
	for _, r := range results {
		ownLimit := r.limit == admission.NodeScope || (r.limit == admission.IdentityScope && !b.isNodeAgent(b.caller))
		switch {
		case r.awaitsKey(): // the agent keeps its turn
		case r.denial == nil || r.denial.Code != codes.ResourceExhausted || ownLimit:
			answered++
		default:
			overloaded = true
		}
	}
	b.reissue.Done(answered, overloaded)
}
