package signer

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"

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
	// maxUnwrittenAge is how long after its NotBefore a signed certificate may still be written. After that a new one
	// is signed, because the API server rejects those older than five minutes.
	maxUnwrittenAge = 4 * time.Minute
	overdueAfter    = time.Minute // a request that is pending for longer is reported as an error
)

// kind adapts one of the two request APIs.
type kind interface {
	resource() string
	empty() runtime.Object
	list() runtime.Object
	// read converts an object, or returns nil if it has another type. The result has no object if it needs no decision.
	read(o runtime.Object) *request
	// decide signs or refuses a request.
	decide(ctx context.Context, o runtime.Object) (*Signed, *Refusal)
	// withStatus returns the object with the decision in its status. A nil Signed means a final refusal.
	withStatus(o runtime.Object, s *Signed, r *Refusal) runtime.Object
}

// request is a pending certificate request.
type request struct {
	namespace, name, uid string
	node, identity       string // keys for fair queuing
	object               runtime.Object

	signed   *Signed                   // signed, but not written yet
	refusal  *Refusal                  // final, but not written yet
	since    time.Time                 // when it was first queued
	attempts int                       // that have failed
	item     *admission.Item[*request] // nil unless it is queued
	working  bool                      // a worker is processing it
	retry    *time.Timer               // fires at the next attempt
	err      error                     // of the last attempt
}

func (r *request) key() string { return r.namespace + "/" + r.name }

// signerQueue holds the pending requests of one signer name.
type signerQueue struct {
	c      *Controller
	kind   kind
	signer string
	watch  *kube.Watch

	mu         sync.Mutex          // guards the rest
	requests   map[string]*request // all pending ones, by key, also those in progress or waiting for a retry
	queue      *admission.Queue[*request]
	wake       chan struct{} // signals the workers that the queue may have items
	overflowed bool          // requests were dropped at maxWaiting
	restart    func()        // restarts the watch, which lists all requests again
	started    time.Time     // when run began
}

func (c *Controller) newQueue(scheme *runtime.Scheme, k kind, signer string) *signerQueue {
	q := &signerQueue{c: c, kind: k, signer: signer}
	q.reset()
	q.watch = &kube.Watch{
		Client: c.client, Scheme: scheme, Resource: k.resource(), Fields: "spec.signerName=" + signer,
		Object: k.empty(), List: k.list, Logger: c.env.Logger,
		Put: q.put, Drop: q.drop, Replace: q.replace,
		Hint: func(err error) error { return hint(err, k.resource(), signer) },
	}
	c.metrics.waiting(k.resource(), func() float64 {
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

func (q *signerQueue) put(o runtime.Object) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.add(o)
}

// add queues, updates or forgets the request of an object. The caller holds mu.
func (q *signerQueue) add(o runtime.Object) {
	r := q.kind.read(o)
	if r == nil {
		return
	}
	old := q.requests[r.key()]
	// A new version of a request that is still pending keeps its place, and any decision that is not written yet.
	if old != nil && old.uid == r.uid && r.object != nil {
		old.object = r.object
		return
	}
	if old != nil {
		q.forget(old)
	}
	if r.object == nil { // it needs no decision
		return
	}
	if len(q.requests) >= maxWaiting {
		q.overflowed = true
		return
	}
	r.since = time.Now()
	q.requests[r.key()] = r
	q.push(r)
}

// push queues a request. The caller holds mu.
func (q *signerQueue) push(r *request) {
	r.item = q.queue.Push(r.node, r.identity, r.since, r)
	notify.Wake(q.wake) // unless all workers have been woken
}

func (q *signerQueue) drop(o runtime.Object) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if r := q.kind.read(o); r != nil {
		if old := q.requests[r.key()]; old != nil && old.uid == r.uid {
			q.forget(old)
		}
	}
}

func (q *signerQueue) replace(all []runtime.Object) {
	q.mu.Lock()
	defer q.mu.Unlock()
	listed := map[string]bool{}
	for _, o := range all {
		if r := q.kind.read(o); r != nil {
			listed[r.key()] = true
		}
		q.add(o)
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
func (q *signerQueue) next() (*request, runtime.Object) {
	q.mu.Lock()
	defer q.mu.Unlock()
	item := q.queue.Next()
	if item == nil {
		return nil, nil
	}
	r := item.Value
	r.item = nil
	r.working = true
	return r, r.object
}

// process decides on a request, unless an earlier attempt did, and writes its status.
func (q *signerQueue) process(ctx context.Context, r *request, o runtime.Object) error {
	if r.signed != nil && time.Since(r.signed.NotBefore) > maxUnwrittenAge {
		r.signed = nil
	}
	if r.signed == nil && r.refusal == nil {
		signed, refused := q.kind.decide(ctx, o)
		if refused != nil {
			q.c.metrics.outcome(q.kind.resource(), refused.Reason)
			if !refused.Final {
				return refused
			}
			q.c.env.Logger.Info("certificate request denied",
				"resource", q.kind.resource(), "request", r.key(), "reason", refused.Reason, "detail", refused.Detail)
		} else {
			q.c.metrics.outcome(q.kind.resource(), "ok")
		}
		r.signed = signed
		r.refusal = refused
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	body := q.kind.withStatus(o, r.signed, r.refusal)
	err := q.c.client.Put().NamespaceIfScoped(r.namespace, r.namespace != "").Resource(q.kind.resource()).
		Name(r.name).SubResource("status").Body(body).Do(ctx).Error()
	if err != nil {
		q.c.metrics.failed.WithLabelValues(q.kind.resource()).Inc()
		err = fmt.Errorf("writing the status: %w", hint(err, q.kind.resource(), q.signer))
	}
	return err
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
			"resource", q.kind.resource(), "request", r.key(), "reason", err.Error())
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
	q.mu.Lock()
	defer q.mu.Unlock()
	if err := q.watch.Err(); err != nil {
		if errors.Is(err, kube.ErrNotListed) && time.Since(q.started) < overdueAfter {
			return nil
		}
		return err
	}
	return q.overdueError()
}

// overdueError returns an error if requests have been pending for too long. Those of deleted pods and revoked
// identities are expected to be. The caller holds mu.
func (q *signerQueue) overdueError() error {
	late := 0
	var first *request
	for _, r := range q.requests {
		refused, _ := errors.AsType[*Refusal](r.err)
		expected := refused != nil && (refused.Reason == csr.ReasonPodGone || refused.Reason == csr.ReasonRevoked)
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
