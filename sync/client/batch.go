package client

import (
	"cmp"
	"context"
	"crypto/x509"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/trust"
)

const (
	// maxBatchSize limits the requests of one batch, and maxBatches the batches in flight. A server signs the requests
	// of a batch in turn, so several medium batches finish sooner than one large one.
	maxBatchSize = 32
	maxBatches   = 8
	batchTimeout = 15 * time.Second
	// maxGathered is the largest batch that a server accepts.
	maxGathered = 100
	// gatherTime is how long renewals wait for the others that ExpectRenewals announced.
	gatherTime = 250 * time.Millisecond
)

// BatchQueue holds the requests of a node or machine agent that have not been sent yet, and forms batches of
// them. It is safe for concurrent use.
type BatchQueue struct {
	send func([]*queued) // completes every request of a batch

	mu      sync.Mutex // guards the rest
	waiting []*queued
	senders int // goroutines that run sendWaiting

	expected int         // renewals that are still to come; see ExpectRenewals
	gathered []*queued   // the announced renewals that have come
	timer    *time.Timer // ends the wait for the rest
}

// queued is one request. Its result may be read once done is closed.
type queued struct {
	ctx  context.Context
	req  *chanceryv1.CertificateRequest
	done chan struct{}

	chain  []*x509.Certificate
	bundle *trust.Bundle
	err    error
}

// issue queues a request and waits for its result.
func (q *BatchQueue) issue(
	ctx context.Context, req *chanceryv1.CertificateRequest,
) ([]*x509.Certificate, *trust.Bundle, error) {
	item := &queued{ctx: ctx, req: req, done: make(chan struct{})}
	q.mu.Lock()
	// A renewal that ExpectRenewals announced waits for the others. Any other request is sent as soon as possible.
	if q.expected > 0 && req.GetReplacesUntil() != nil {
		q.gathered = append(q.gathered, item)
		q.expected--
		if q.expected == 0 {
			q.sendGathered()
		}
	} else {
		q.waiting = append(q.waiting, item)
		if q.senders < maxBatches {
			q.senders++
			go q.sendWaiting()
		}
	}
	q.mu.Unlock()
	select {
	case <-item.done:
		return item.chain, item.bundle, item.err
	case <-ctx.Done():
		return nil, nil, ctx.Err()
	}
}

// sendWaiting sends batches until the queue is empty.
func (q *BatchQueue) sendWaiting() {
	for batch := q.next(); len(batch) > 0; batch = q.next() {
		q.send(batch)
	}
}

// ExpectRenewals announces that n SVIDs of pods or registrations are about to be renewed. They are then sent as one
// batch, which costs the server one sync of its logs. Requests for a first SVID do not wait for them.
func (q *BatchQueue) ExpectRenewals(n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if n < 2 || q.expected > 0 {
		return
	}
	q.expected = n
	q.timer = time.AfterFunc(gatherTime, func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.sendGathered()
	})
}

// sendGathered ends the wait for renewals. The caller holds the queue's lock.
func (q *BatchQueue) sendGathered() {
	q.timer.Stop()
	for batch := range slices.Chunk(q.gathered, maxGathered) {
		go q.send(batch)
	}
	q.expected = 0
	q.gathered = nil
}

// next removes a batch from the queue: first SVIDs come first, then the renewals whose SVIDs expire soonest. If the
// batch is empty, the calling sender is no longer counted and must exit.
func (q *BatchQueue) next() []*queued {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting = slices.DeleteFunc(q.waiting, func(x *queued) bool { return x.ctx.Err() != nil })
	slices.SortStableFunc(q.waiting, func(a, b *queued) int {
		return cmp.Compare(a.req.GetReplacesUntil().GetSeconds(), b.req.GetReplacesUntil().GetSeconds())
	})
	batch := slices.Clone(q.waiting[:min(len(q.waiting), maxBatchSize)])
	q.waiting = slices.Delete(q.waiting, 0, len(batch))
	if len(batch) == 0 {
		q.senders--
	}
	return batch
}
