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

	signed   *Signed  // signed, but not written yet
	refusal  *Refusal // final, but not written yet
	since    time.Time
	attempts int
	item     *admission.Item[*request] // nil unless it is queued
	working  bool
	retry    *time.Timer // fires at the next attempt
	err      error       // of the last attempt
}

func (r *request) key() string { return r.namespace + "/" + r.name }

// signerQueue holds the pending requests of one signer name.
type signerQueue struct {
	c      *Controller
	kind   kind
	signer string
	watch  *kube.Watch

	mu         sync.Mutex // guards the rest
	requests   map[string]*request
	queue      *admission.Queue[*request]
	wake       chan struct{} // signals the workers that the queue may have items
	overflowed bool          // requests were dropped at maxWaiting
	restart    func()        // restarts the watch, which lists all requests again
	started    time.Time     // when run began
}

func (c *Controller) newQueue(scheme *runtime.Scheme, k kind, signer string) *signerQueue {
	l := &signerQueue{c: c, kind: k, signer: signer}
	l.reset()
	l.watch = &kube.Watch{
		Client: c.client, Scheme: scheme, Resource: k.resource(), Fields: "spec.signerName=" + signer,
		Object: k.empty(), List: k.list, Logger: c.env.Logger,
		Put: l.put, Drop: l.drop, Replace: l.replace,
		Hint: func(err error) error { return hint(err, k.resource(), signer) },
	}
	c.metrics.waiting(k.resource(), func() float64 {
		l.mu.Lock()
		defer l.mu.Unlock()
		return float64(len(l.requests))
	})
	return l
}

func (l *signerQueue) reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.requests {
		if r.retry != nil {
			r.retry.Stop()
		}
	}
	l.requests = map[string]*request{}
	l.queue = admission.NewQueue[*request]()
	l.overflowed = false
	l.wake = make(chan struct{}, workers)
}

// run watches and signs requests until ctx is canceled.
func (l *signerQueue) run(ctx context.Context) {
	l.mu.Lock()
	l.started = time.Now()
	l.mu.Unlock()
	var working sync.WaitGroup
	for range workers {
		working.Go(func() { l.work(ctx) })
	}
	for ctx.Err() == nil {
		watchCtx, restart := context.WithCancel(ctx)
		l.mu.Lock()
		l.restart = restart
		l.mu.Unlock()
		l.watch.Run(watchCtx)
		restart()
	}
	working.Wait()
	l.reset()
}

func (l *signerQueue) put(o runtime.Object) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.add(o)
}

// add queues, updates or forgets the request of an object. The caller holds mu.
func (l *signerQueue) add(o runtime.Object) {
	r := l.kind.read(o)
	if r == nil {
		return
	}
	old := l.requests[r.key()]
	if r.object == nil { // it needs no decision
		if old != nil {
			l.forget(old)
		}
		return
	}
	if old != nil && old.uid == r.uid {
		old.object = r.object
		return
	}
	if old != nil {
		l.forget(old)
	}
	if len(l.requests) >= maxWaiting {
		l.overflowed = true
		return
	}
	r.since = time.Now()
	l.requests[r.key()] = r
	l.push(r)
}

// push queues a request. The caller holds mu.
func (l *signerQueue) push(r *request) {
	r.item = l.queue.Push(r.node, r.identity, r.since, r)
	notify.Wake(l.wake) // unless all workers have been woken
}

func (l *signerQueue) drop(o runtime.Object) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r := l.kind.read(o); r != nil {
		if old := l.requests[r.key()]; old != nil && old.uid == r.uid {
			l.forget(old)
		}
	}
}

func (l *signerQueue) replace(all []runtime.Object) {
	l.mu.Lock()
	defer l.mu.Unlock()
	listed := map[string]bool{}
	for _, o := range all {
		if r := l.kind.read(o); r != nil {
			listed[r.key()] = true
		}
		l.add(o)
	}
	for key, r := range l.requests {
		if !listed[key] {
			l.forget(r)
		}
	}
}

// forget removes a request that is decided or deleted. After an overflow, it restarts the watch once there is room. The
// caller holds mu.
func (l *signerQueue) forget(r *request) {
	if r.item != nil {
		l.queue.Remove(r.item)
		r.item = nil
	}
	if r.retry != nil {
		r.retry.Stop()
	}
	if l.requests[r.key()] == r {
		delete(l.requests, r.key())
	}
	if l.overflowed && len(l.requests) < maxWaiting/2 && l.restart != nil {
		l.overflowed = false
		l.restart()
	}
}

// work processes queued requests until ctx is canceled.
func (l *signerQueue) work(ctx context.Context) {
	for ctx.Err() == nil {
		r, o := l.next()
		if r == nil {
			if !clock.Await(ctx, l.wake) {
				return
			}
			continue
		}
		err := l.process(ctx, r, o)
		if ctx.Err() != nil {
			return
		}
		l.finish(ctx, r, err)
	}
}

func (l *signerQueue) next() (*request, runtime.Object) {
	l.mu.Lock()
	defer l.mu.Unlock()
	item := l.queue.Next()
	if item == nil {
		return nil, nil
	}
	r := item.Value
	r.item = nil
	r.working = true
	return r, r.object
}

// process decides on a request, unless an earlier attempt did, and writes its status.
func (l *signerQueue) process(ctx context.Context, r *request, o runtime.Object) error {
	if r.signed != nil && time.Since(r.signed.NotBefore) > maxUnwrittenAge {
		r.signed = nil
	}
	if r.signed == nil && r.refusal == nil {
		signed, refused := l.kind.decide(ctx, o)
		if refused != nil {
			l.c.metrics.outcome(l.kind.resource(), refused.Reason)
			if !refused.Final {
				return refused
			}
			l.c.env.Logger.Info("certificate request denied",
				"resource", l.kind.resource(), "request", r.key(), "reason", refused.Reason, "detail", refused.Detail)
		} else {
			l.c.metrics.outcome(l.kind.resource(), "ok")
		}
		r.signed = signed
		r.refusal = refused
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	body := l.kind.withStatus(o, r.signed, r.refusal)
	err := l.c.client.Put().NamespaceIfScoped(r.namespace, r.namespace != "").Resource(l.kind.resource()).
		Name(r.name).SubResource("status").Body(body).Do(ctx).Error()
	if err != nil {
		l.c.metrics.failed.WithLabelValues(l.kind.resource()).Inc()
		err = fmt.Errorf("writing the status: %w", hint(err, l.kind.resource(), l.signer))
	}
	return err
}

// finish records the result of an attempt, and schedules a retry if it failed.
func (l *signerQueue) finish(ctx context.Context, r *request, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r.working = false
	r.err = err
	switch {
	case l.requests[r.key()] != r: // removed meanwhile
		return
	case err == nil, apierrors.IsNotFound(err):
		l.forget(r)
		return
	}
	if r.attempts == 0 {
		level := l.c.env.Logger.Warn
		if apierrors.IsConflict(err) {
			level = l.c.env.Logger.Debug
		}
		level("certificate request failed; will retry",
			"resource", l.kind.resource(), "request", r.key(), "reason", err.Error())
	}
	pause := backoff.Backoff{Initial: backoffInitial, Max: backoffMax, Jitter: 0.5}.Delay(r.attempts)
	r.attempts++
	r.retry = time.AfterFunc(pause, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if ctx.Err() == nil && l.requests[r.key()] == r && r.item == nil && !r.working {
			l.push(r)
		}
	})
}

// err returns an error if the watch is failing or requests are overdue.
func (l *signerQueue) err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.watch.Err(); err != nil {
		if errors.Is(err, kube.ErrNotListed) && time.Since(l.started) < overdueAfter {
			return nil
		}
		return err
	}
	return l.overdueError()
}

// overdueError returns an error if requests have been pending for too long. Those of deleted pods and revoked
// identities are expected to be. The caller holds mu.
func (l *signerQueue) overdueError() error {
	late := 0
	var first *request
	for _, r := range l.requests {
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
