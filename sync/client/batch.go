package client

import (
	"cmp"
	"context"
	"crypto"
	"crypto/x509"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/collect"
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

// MemberRequest is a node or machine agent's request for the certificate of one of its identities.
type MemberRequest struct {
	ID     trust.ID
	PodUID string // empty on a machine
	// Registration is the ID of a machine's registration, or syncwire.PodRegistration for a pod's. It is empty for a
	// pod's own identity.
	Registration string
	Key          crypto.Signer
	// Current is the SVID that is renewed, or nil. If the agent's token is unusable, the SVID of a pod's own identity
	// authenticates its renewal as a last resort.
	Current *trust.Identity
}

// batchQueue holds the requests of a node or machine agent that have not been sent yet.
type batchQueue struct {
	mu      sync.Mutex
	waiting []*queued
	senders int // guards the rest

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

// IssueMember is like Issue, for an identity of the agent's node or machine. Concurrent calls are batched; a single
// call is not delayed.
func (c *Client) IssueMember(ctx context.Context, r MemberRequest) ([]*x509.Certificate, *trust.Bundle, error) {
	req, err := c.request(r.ID, r.Key, r.Current)
	if err != nil {
		return nil, nil, err
	}
	req.PodUid = r.PodUID
	req.Registration = r.Registration
	chain, bundle, err := c.issueBatched(ctx, req)
	if r.Registration != "" || !mayRenewByCertificate(r.Current, err) {
		return chain, bundle, err
	}
	chain, bundle, second := c.renewByCertificate(ctx, r)
	if second != nil {
		return nil, nil, fmt.Errorf("%w; renewing with the pod's SVID failed too: %v", err, second)
	}
	c.config.Logger.Warn("the agent's token is unusable; renewed a pod's SVID with its certificate",
		"spiffe_id", r.ID.String(), "reason", err.Error())
	return chain, bundle, nil
}

// issueBatched queues a request and waits for its result.
func (c *Client) issueBatched(
	ctx context.Context, req *chanceryv1.CertificateRequest,
) ([]*x509.Certificate, *trust.Bundle, error) {
	item := &queued{ctx: ctx, req: req, done: make(chan struct{})}
	q := &c.batches
	q.mu.Lock()
	// A renewal that ExpectRenewals announced waits for the others. Any other request is sent as soon as possible.
	if q.expected > 0 && req.GetReplacesUntil() != nil {
		q.gathered = append(q.gathered, item)
		q.expected--
		if q.expected == 0 {
			c.sendGathered()
		}
	} else {
		q.waiting = append(q.waiting, item)
		if q.senders < maxBatches {
			q.senders++
			go c.sendWaiting()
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
func (c *Client) sendWaiting() {
	for batch := c.batches.next(); len(batch) > 0; batch = c.batches.next() {
		c.sendBatch(batch)
	}
}

// ExpectRenewals announces that n SVIDs of pods or registrations are about to be renewed. They are then sent as one
// batch, which costs the server one sync of its logs. Requests for a first SVID do not wait for them.
func (c *Client) ExpectRenewals(n int) {
	q := &c.batches
	q.mu.Lock()
	defer q.mu.Unlock()
	if n < 2 || q.expected > 0 {
		return
	}
	q.expected = n
	q.timer = time.AfterFunc(gatherTime, func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		c.sendGathered()
	})
}

// sendGathered ends the wait for renewals. The caller holds the queue's lock.
func (c *Client) sendGathered() {
	q := &c.batches
	q.timer.Stop()
	for batch := range slices.Chunk(q.gathered, maxGathered) {
		go c.sendBatch(batch)
	}
	q.expected = 0
	q.gathered = nil
}

// next removes a batch from the queue: first SVIDs come first, then the renewals whose SVIDs expire soonest. If the
// batch is empty, the calling sender is no longer counted and must exit.
func (q *batchQueue) next() []*queued {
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

// sendBatch completes every request of a batch. Those that one server is unable to sign go to the next.
func (c *Client) sendBatch(pending []*queued) {
	do := func(ctx context.Context, conn *grpc.ClientConn, t attempt) error {
		requests := collect.Map(pending, func(x *queued) *chanceryv1.CertificateRequest { return x.req })
		resp, err := c.call(ctx, conn, t, requests...)
		if err != nil {
			return err
		}
		var retry []*queued
		for i, x := range pending {
			x.chain, x.bundle, x.err = c.read(resp, i)
			if retryable(x.err) {
				retry = append(retry, x)
				err = x.err
			} else {
				close(x.done)
			}
		}
		pending = retry
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), batchTimeout)
	defer cancel()
	ctx, who, err := c.withCredentials(ctx)
	// Try the Sync stream's connection first, then every server. final means that no further attempt can help.
	final := err != nil
	if s := c.active.Current(); !final && c.usable(s) {
		final, err = c.callOverStream(ctx, s, do)
	}
	if !final {
		err = c.askAll(ctx, who.own, do)
	}
	for _, x := range pending {
		x.err = err
		close(x.done)
	}
}
