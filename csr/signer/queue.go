package signer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/admission"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube"
)

const (
	// workers is how many requests of one kind are processed at a time. A restarted kubelet sends a request for every
	// volume on its node, and those must not delay gRPC callers.
	workers = 8
	// maxWaiting bounds the pending requests in memory. The others are listed again once there is room.
	maxWaiting = 20_000
	// backoffInitial and backoffMax bound the time between two attempts for one request.
	backoffInitial = 500 * time.Millisecond
	backoffMax     = 30 * time.Second
	overdueAfter   = time.Minute // a request that is pending for longer is reported as an error
)

// Kind adapts one API of certificate requests to a queue.
type Kind interface {
	// Resource labels the kind in metrics and logs.
	Resource() string
	// Watch returns a source that passes all requests to the reader, which has no Parse.
	Watch(kube.Reader[Request]) Source
	// Decide signs or refuses the Object of a request.
	Decide(ctx context.Context, object any) (*Signed, *Refusal)
	// Write puts a decision into the status of a request. If the refusal is not final, the request must stay pending.
	Write(ctx context.Context, object any, s *Signed, r *Refusal) error
}

// Source is a watch of requests. Each Run begins with a Replace. Err is as that of a kube.Watch.
type Source interface {
	Run(context.Context)
	Err() error
}

// Request is a certificate request as a queue sees it.
type Request struct {
	Namespace, Name, UID string
	Group, Member        string // for fair queuing: groups take turns, and so do the members of each
	Object               any    // nil if the request needs no decision
}

func (r *Request) key() string { return r.Namespace + "/" + r.Name }

// request is a pending certificate request.
type request struct {
	Request

	signed   *Signed                   // signed, but not written yet
	refusal  *Refusal                  // the last one; if it is final, it is not written yet
	since    time.Time                 // when it was first queued
	attempts int                       // that have failed
	item     *admission.Item[*request] // nil unless it is queued
	working  bool                      // a worker is processing it
	retry    *time.Timer               // fires at the next attempt
	err      error                     // of the last attempt
}

// signerQueue holds the pending requests of one signer name.
type signerQueue struct {
	c     *Controller
	kind  Kind
	watch Source

	mu         sync.Mutex          // guards the rest
	requests   map[string]*request // all pending ones, by key, also those in progress or waiting for a retry
	queue      *admission.Queue[*request]
	wake       chan struct{} // signals the workers that the queue may have items
	overflowed bool          // requests were dropped at maxWaiting
	restart    func()        // restarts the watch, which lists all requests again
	started    time.Time     // when run began
}

func (c *Controller) newQueue(k Kind) *signerQueue {
	q := &signerQueue{c: c, kind: k}
	q.reset()
	q.watch = k.Watch(kube.Reader[Request]{Put: q.put, Drop: q.drop, Replace: q.replace})
	c.metrics.waiting(k.Resource(), func() float64 {
		q.mu.Lock()
		defer q.mu.Unlock()
		return float64(len(q.requests))
	})
	return q
}

func (q *signerQueue) reset() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, r := range q.requests {
		if r.retry != nil {
			r.retry.Stop()
		}
	}
	q.requests = map[string]*request{}
	q.queue = admission.NewQueue[*request]()
	q.overflowed = false
	q.wake = make(chan struct{}, workers)
}

// run watches and signs requests until ctx is canceled.
func (q *signerQueue) run(ctx context.Context) {
	q.mu.Lock()
	q.started = time.Now()
	q.mu.Unlock()
	var working sync.WaitGroup
	for range workers {
		working.Go(func() { q.work(ctx) })
	}
	for ctx.Err() == nil {
		watchCtx, restart := context.WithCancel(ctx)
		q.mu.Lock()
		q.restart = restart
		q.mu.Unlock()
		q.watch.Run(watchCtx)
		restart()
	}
	working.Wait()
	q.reset()
}

func (q *signerQueue) put(r Request) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.add(r)
}

// add queues, updates or forgets a request. The caller holds mu.
func (q *signerQueue) add(r Request) {
	old := q.requests[r.key()]
	// A new version of a request that is still pending keeps its place, and any decision that is not written yet.
	if old != nil && old.UID == r.UID && r.Object != nil {
		old.Object = r.Object
		return
	}
	if old != nil {
		q.forget(old)
	}
	if r.Object == nil { // it needs no decision
		return
	}
	if len(q.requests) >= maxWaiting {
		q.overflowed = true
		return
	}
	pending := &request{Request: r, since: time.Now()}
	q.requests[r.key()] = pending
	q.push(pending)
}

// push queues a request. The caller holds mu.
func (q *signerQueue) push(r *request) {
	r.item = q.queue.Push(r.Group, r.Member, r.since, r)
	notify.Wake(q.wake) // unless all workers have been woken
}

func (q *signerQueue) drop(r Request) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if old := q.requests[r.key()]; old != nil && old.UID == r.UID {
		q.forget(old)
	}
}

func (q *signerQueue) replace(all []Request) {
	q.mu.Lock()
	defer q.mu.Unlock()
	listed := map[string]bool{}
	for _, r := range all {
		listed[r.key()] = true
		q.add(r)
	}
	for key, r := range q.requests {
		if !listed[key] {
			q.forget(r)
		}
	}
}

// forget removes a request that is decided or deleted. After an overflow, it restarts the watch once there is room. The
// caller holds mu.
func (q *signerQueue) forget(r *request) {
	if r.item != nil {
		q.queue.Remove(r.item)
		r.item = nil
	}
	if r.retry != nil {
		r.retry.Stop()
	}
	if q.requests[r.key()] == r {
		delete(q.requests, r.key())
	}
	if q.overflowed && len(q.requests) < maxWaiting/2 && q.restart != nil {
		q.overflowed = false
		q.restart()
	}
}

// work processes queued requests until ctx is canceled.
func (q *signerQueue) work(ctx context.Context) {
	for ctx.Err() == nil {
		r, o := q.next()
		if r == nil {
			if !clock.Await(ctx, q.wake) {
				return
			}
			continue
		}
		err := q.process(ctx, r, o)
		if ctx.Err() != nil {
			return
		}
		q.finish(ctx, r, err)
	}
}

// next takes a request from the queue for a worker. It also returns the request's object, which the watch may replace
// once mu is released.
func (q *signerQueue) next() (*request, any) {
	q.mu.Lock()
	defer q.mu.Unlock()
	item := q.queue.Next()
	if item == nil {
		return nil, nil
	}
	r := item.Value
	r.item = nil
	r.working = true
	return r, r.Object
}

// process decides on a request, unless an earlier attempt did, and writes its status.
func (q *signerQueue) process(ctx context.Context, r *request, o any) error {
	if r.signed != nil && time.Now().After(r.signed.WriteBy) {
		r.signed = nil
	}
	if r.signed == nil && (r.refusal == nil || !r.refusal.Final) {
		r.signed, r.refusal = q.kind.Decide(ctx, o)
		q.record(r)
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if err := q.kind.Write(ctx, o, r.signed, r.refusal); err != nil {
		q.c.metrics.failed.WithLabelValues(q.kind.Resource()).Inc()
		return fmt.Errorf("writing the status: %w", err)
	}
	if r.refusal != nil && !r.refusal.Final {
		return r.refusal
	}
	return nil
}

// record counts a decision, and logs it if it is a final refusal.
func (q *signerQueue) record(r *request) {
	if r.refusal == nil {
		q.c.metrics.outcome(q.kind.Resource(), "ok")
		return
	}
	q.c.metrics.outcome(q.kind.Resource(), r.refusal.Reason)
	if r.refusal.Final {
		q.c.env.Logger.Info("certificate request denied",
			"resource", q.kind.Resource(), "request", r.key(), "reason", r.refusal.Reason, "detail", r.refusal.Detail)
	}
}

// finish records the result of an attempt, and schedules a retry if it failed.
func (q *signerQueue) finish(ctx context.Context, r *request, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	r.working = false
	r.err = err
	switch {
	case q.requests[r.key()] != r: // removed meanwhile
		return
	case err == nil, apierrors.IsNotFound(err):
		q.forget(r)
		return
	}
	if r.attempts == 0 {
		level := q.c.env.Logger.Warn
		if apierrors.IsConflict(err) {
			level = q.c.env.Logger.Debug
		}
		level("certificate request failed; will retry",
			"resource", q.kind.Resource(), "request", r.key(), "reason", err.Error())
	}
	pause := backoff.Backoff{Initial: backoffInitial, Max: backoffMax, Jitter: 0.5}.Delay(r.attempts)
	r.attempts++
	r.retry = time.AfterFunc(pause, func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		if ctx.Err() == nil && q.requests[r.key()] == r && r.item == nil && !r.working {
			q.push(r)
		}
	})
}

// err returns an error if the watch is failing or requests are overdue.
func (q *signerQueue) err() error {
	err := q.watch.Err() // not with mu held, because a source may hold its own lock while it calls the queue
	q.mu.Lock()
	defer q.mu.Unlock()
	if err != nil {
		if errors.Is(err, kube.ErrNotListed) && time.Since(q.started) < overdueAfter {
			return nil
		}
		return err
	}
	return q.overdueError()
}

// overdueError returns an error if requests have been pending for too long. Those of deleted pods, revoked
// identities and throttled namespaces are expected to be. The caller holds mu.
func (q *signerQueue) overdueError() error {
	late := 0
	var first *request
	for _, r := range q.requests {
		refused, _ := errors.AsType[*Refusal](r.err)
		expected := refused != nil &&
			slices.Contains([]string{csr.ReasonPodGone, csr.ReasonRevoked, csr.ReasonBusy}, refused.Reason)
		if time.Since(r.since) < overdueAfter || expected {
			continue
		}
		late++
		if r.err != nil && (first == nil || r.since.Before(first.since)) {
			first = r
		}
	}
	switch {
	case late == 0:
		return nil
	case first == nil:
		return errors.New("requests arrive faster than they are signed")
	}
	return fmt.Errorf("%s been pending for more than %s; %s: %w",
		text.Phrase(late, "request has", "requests have"), text.Duration(overdueAfter), first.key(), first.err)
}
