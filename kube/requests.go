package kube

import (
	"context"
	"errors"
	"reflect"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/rest"
)

// This file makes the watch requests for client-go's reflector, and tracks their health, which the reflector does not
// report. A "streaming list" is a watch that first sends all existing objects (sendInitialEvents). The reflector tries
// that first, and falls back to a list in pages.

const (
	// requestTimeout bounds one page of a list, and the wait for a watch's response headers.
	requestTimeout = 30 * time.Second
	// maxSilence is how long a watch may be silent before it is reopened. Bookmarks usually come every minute, but
	// they are optional, so only a new request can tell a quiet cluster from a dead connection.
	maxSilence = 90 * time.Second
	// probation is how long a watch must last to count as healthy when the previous one was accepted and then failed.
	probation = 5 * time.Second

	// metadataOnly is the Accept header that asks for objects without their spec and status.
	metadataOnly = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadata;g=meta.k8s.io;v=v1," +
		"application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"
)

var (
	// emptyWatch is what client-go returns instead of an error when the connection closes before a response, as it
	// does behind a load balancer without backends.
	emptyWatch  = reflect.TypeOf(watch.NewEmptyWatch())
	errNoAnswer = errors.New("the connection closed or timed out without a response")
)

// request builds a list or watch request for the resource.
func (w *Watch) request(namespace string, o metav1.ListOptions) *rest.Request {
	o.FieldSelector = w.Fields
	req := w.Client.Get().Namespace(namespace).Resource(w.Resource)
	if w.List == nil {
		req.SetHeader("Accept", metadataOnly)
	}
	return req.VersionedParams(&o, runtime.NewParameterCodec(w.Scheme))
}

// IsWatchListSemanticsUnSupported tells the reflector not to try a streaming list for a watch that only signals
// changes.
func (r *run) IsWatchListSemanticsUnSupported() bool { return r.w.List == nil }

// watch is the reflector's watch function. It opens a watch or a streaming list, and records the result.
func (r *run) watch(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
	listing := o.SendInitialEvents != nil && *o.SendInitialEvents
	if listing && r.takeIncomplete() {
		return nil, errors.New("the last streaming list was incomplete") // the reflector lists in pages next
	}
	ctx, cancel := context.WithCancel(ctx)
	timeout := time.AfterFunc(requestTimeout, cancel) // a deadline would also end the open watch
	inner, err := r.open(ctx, o)
	if !timeout.Stop() || (err == nil && reflect.TypeOf(inner) == emptyWatch) {
		if err == nil {
			inner.Stop()
		}
		err = errNoAnswer
	}
	if err != nil {
		cancel()
		// An expired resourceVersion is no failure, and neither is a server that refuses streaming lists.
		_, answered := errors.AsType[*apierrors.StatusError](err)
		if expired(err) || (listing && answered && !apierrors.IsTooManyRequests(err)) {
			return nil, err // the reflector lists next, which shows whether anything is wrong
		}
		return nil, r.fail(err)
	}
	if r.w.List == nil { // changes may have been missed; see Watch.List
		r.call(func() { r.w.Replace(nil) })
	}
	r.update(func(w *Watch) {
		w.synced = w.synced || w.List == nil
		r.streaming = listing
		r.incomplete = listing
		if !listing && !r.suspect { // otherwise Replace or relay establishes it
			r.established(w)
		}
	})
	s := &stream{events: make(chan watch.Event), cancel: cancel}
	go r.relay(ctx, inner, s.events, listing)
	return s, nil
}

// takeIncomplete reports whether the last streaming list ended early, and clears that state. An API server silently
// ends a streaming list at an object that it cannot encode as an event, and the reflector would request it again
// forever.
func (r *run) takeIncomplete() (was bool) {
	r.update(func(*Watch) {
		was = r.incomplete
		r.incomplete = false
	})
	return was
}

// open sends the request for a watch.
func (r *run) open(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
	o.Watch = true
	if o.ResourceVersion == "" && o.SendInitialEvents == nil {
		// An API server with streaming lists would turn this request into one, which fails on an older etcd.
		// sendInitialEvents=false prevents that. An API server without streaming lists rejects that parameter, so the
		// plain request follows.
		fromNow := o
		fromNow.SendInitialEvents = new(false)
		fromNow.ResourceVersionMatch = metav1.ResourceVersionMatchNotOlderThan
		w, err := r.w.request(r.w.Namespace, fromNow).Watch(ctx)
		if !apierrors.IsInvalid(err) && !apierrors.IsBadRequest(err) {
			return w, err
		}
	}
	return r.w.request(r.w.Namespace, o).Watch(ctx)
}

// expired reports whether the API server no longer has the requested resourceVersion.
func expired(err error) bool { return apierrors.IsResourceExpired(err) || apierrors.IsGone(err) }

// relay passes events to the reflector and tracks the health of the watch.
func (r *run) relay(ctx context.Context, inner watch.Interface, out chan<- watch.Event, listing bool) {
	defer close(out)
	defer inner.Stop()
	// When the watch ends, the callbacks were up to date until then. That is not so for a watch that was rejected,
	// which means that its first event was an early error.
	received := false
	rejected := false
	defer r.update(func(w *Watch) {
		if w.open && !rejected {
			w.current = time.Now()
		}
		w.open = false
		r.streaming = false
	})
	opened := time.Now()
	silence := time.NewTimer(maxSilence)
	defer silence.Stop()
	var proven <-chan time.Time // fires when the watch has passed its probation
	if !listing {
		proven = time.After(probation)
	}
	for {
		select {
		case <-ctx.Done():
			return
		case <-silence.C:
			return
		case <-proven:
			r.update(r.established)
		case e, ok := <-inner.ResultChan():
			if !ok {
				return
			}
			if !received {
				received = true
				rejected = e.Type == watch.Error && time.Since(opened) < probation
			}
			if e.Type == watch.Error && !listing && ctx.Err() == nil {
				if err := apierrors.FromObject(e.Object); !expired(err) {
					r.update(func(*Watch) { r.suspect = true })
					r.fail(err)
				}
			}
			select {
			case out <- e:
			case <-ctx.Done():
			}
			silence.Reset(maxSilence)
		}
	}
}

// stream is an open watch as the reflector sees it.
type stream struct {
	events chan watch.Event
	cancel context.CancelFunc
}

func (s *stream) ResultChan() <-chan watch.Event { return s.events }

// Stop waits for the relay, so that its last state change precedes those of the next watch.
func (s *stream) Stop() {
	s.cancel()
	for range s.events {
	}
}
