package csr

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/csr/admission"
	"github.com/chancery-project/chancery/csr/signing"
	"github.com/chancery-project/chancery/sync/hub"
)

// batch paces the requests of one call, which share an admission slot and a deadline. It implements
// signing.Pacer.
type batch struct {
	admitter *admitter
	issuers  *IssuerCall // nil if the server has no issuer
	caller   caller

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
	entry := b.admitter.admissionRequest(b.caller)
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
	if d := notAdmitted(b.admitter.admission.Enter(ctx, entry)); d != nil {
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
	if refused, scope := b.admitter.admission.Allow(entry, b.reissue != nil); refused != nil {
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
		b.admitter.admission.Yield()
	}
	late := !b.cutoff.IsZero() && time.Now().After(b.cutoff)
	if late || ctx.Err() != nil {
		return busy(defaultRetry, "the call ran out of time before this request of its batch")
	}
	return nil
}

// Confirm withdraws the nth order of the batch if there is no time left for it, or if it is no longer allowed.
func (b *batch) Confirm(ctx context.Context, n int, o *signing.Order) *signing.Withdrawal {
	d := b.proceed(ctx, n)
	if d == nil && b.several { // the other requests have taken time since the first check
		d = b.admitter.validity.stillAllowed(o.ID, b.caller)
	}
	if d == nil {
		return nil
	}
	return &signing.Withdrawal{Reason: d.Reason, Detail: d.Detail, Cause: d}
}

// Go starts a helper that signs for the batch, if a further admission slot is free.
func (b *batch) Go(helpers *sync.WaitGroup, work func()) bool {
	if !b.admitter.admission.TryEnter() {
		return false
	}
	helpers.Go(func() {
		defer b.admitter.release()
		defer b.admitter.panics.recovered("Issue", new(error))
		work()
	})
	return true
}

// beginReissue sets b.reissue if the call is part of a re-issue, in which the server tells its agents in turn to
// replace their SVIDs early.
func (b *batch) beginReissue(requests []certRequest) {
	renews := func(r certRequest) bool { return r.api == apiNative && !r.expiry.IsZero() }
	if slices.ContainsFunc(requests, renews) {
		b.reissue = b.admitter.agents.Reissuer.Begin(b.caller.ID.String(), b.caller.location())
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
		ownLimit := r.limit == admission.NodeScope ||
			(r.limit == admission.IdentityScope && !b.admitter.clusters.isNodeAgent(b.caller))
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
