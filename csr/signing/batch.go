package signing

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/chancery-project/chancery/ca"
)

// maxSigners is how many signatures of a batch an external key makes at once, if the pacer allows that.
const maxSigners = 8

// errUnsigned is the result of an order whose signing panicked.
var errUnsigned = errors.New("signing did not finish")

// Pacer lets a caller control the signatures of a batch, after its intents are logged.
type Pacer interface {
	// Confirm runs just before the nth linted order is signed, and may wait. It returns nil to have the order signed.
	// It is called concurrently if Go has started a helper.
	Confirm(ctx context.Context, n int, o *Order) *Withdrawal
	// Go runs work on a further goroutine of the group, or returns false if there is no capacity for that.
	Go(group *sync.WaitGroup, work func()) bool
}

// Withdrawal is the reason why an order is not signed, although its intent is logged.
type Withdrawal struct {
	Reason, Detail string // for the audit log; Reason is a stable code
	Cause          error  // becomes the order's error; not nil
}

// Unpaced is a Pacer that signs all orders, one after the other.
type Unpaced struct{}

// Confirm implements Pacer.
func (Unpaced) Confirm(context.Context, int, *Order) *Withdrawal { return nil }

// Go implements Pacer.
func (Unpaced) Go(*sync.WaitGroup, func()) bool { return false }

// batch holds the linted orders of one call of Sign.
type batch struct {
	pacer  Pacer
	drafts ca.Batch
	orders []*Order
	tokens []*ca.Token // one for each order

	taken   atomic.Int64 // how many orders a goroutine has begun to sign
	helpers sync.WaitGroup
}

func (b *batch) failAll(err error) {
	for _, o := range b.orders {
		o.Err = err
	}
}

// signAll redeems the token of each order. With a key in another process or device, most of the time is spent waiting.
// So helpers sign concurrently.
func (b *batch) signAll(ctx context.Context) {
	b.failAll(errUnsigned)
	defer b.helpers.Wait()
	for n := 1; n < min(len(b.orders), maxSigners) && !b.orders[n].Issuer.SignsInProcess(); n++ {
		if !b.pacer.Go(&b.helpers, func() { b.signRemaining(ctx) }) {
			break
		}
	}
	b.signRemaining(ctx)
}

// signRemaining signs the orders that no other goroutine takes first, or abandons their tokens.
func (b *batch) signRemaining(ctx context.Context) {
	for n := int(b.taken.Add(1)) - 1; n < len(b.orders); n = int(b.taken.Add(1)) - 1 {
		o := b.orders[n]
		if w := b.pacer.Confirm(ctx, n, o); w != nil {
			b.tokens[n].Abandon(w.Reason, w.Detail)
			o.Err = w.Cause
			continue
		}
		o.Certificate, o.Err = o.Issuer.Issue(ctx, b.tokens[n])
	}
}
