package pods

import (
	"context"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/percluster"
)

// newPodWait is how long a pod may take to appear in the watch. Without it, a new pod could briefly get a set that
// lacks its annotations. A workload that is no pod gets its first set after this time.
const newPodWait = 2 * time.Second

// Subscription tracks the policy set of a workload that an agent describes, with the details of its pod added. It has
// no goroutine, and the replicas of a workload share their set.
type Subscription struct {
	index     *Index
	attachers *percluster.Attachers
	changed   notify.Signal
	onChange  atomic.Pointer[func()]

	mu       sync.Mutex // guards the rest
	workload policy.Workload
	inner    percluster.Subscription // nil until the pod is known or has been waited for
	waiting  *time.Timer
	closed   bool
}

// Subscribe keeps a workload's set up to date until Close.
func (x *Index) Subscribe(v *percluster.Attachers, workload policy.Workload) *Subscription {
	s := &Subscription{index: x, attachers: v, workload: workload}
	key := keyOf(&workload)
	x.mu.Lock()
	x.subscriptions[key] = append(slices.Clip(x.subscriptions[key]), s) // a copy, which updates read without the lock
	x.mu.Unlock()
	s.update(false)
	return s
}

// update subscribes to the set for the pod's current details. If the pod is unknown, it first waits newPodWait for it.
// waited says that this time has passed.
func (s *Subscription) update(waited bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := &s.workload
	pod, listed := s.index.find(Query{Key: keyOf(w), Cluster: w.Cluster, ServiceAccount: w.ServiceAccount})
	switch {
	case s.closed || !listed:
		return
	case s.inner != nil && (pod == nil || reflect.DeepEqual(pod.Pod, s.workload.Pod)):
		return // a deleted pod keeps its policies while it shuts down
	case pod != nil:
		s.workload.Pod = pod.Pod
	case !waited:
		if s.waiting == nil {
			s.waiting = time.AfterFunc(newPodWait, func() { s.update(true) })
		}
		return
	}
	next := s.attachers.Share(s.workload)
	next.OnChange(s.announce)
	s.release()
	s.inner = next
	s.announce()
}

// release stops the timer and closes the inner subscription. The caller holds mu.
func (s *Subscription) release() {
	if s.waiting != nil {
		s.waiting.Stop()
		s.waiting = nil
	}
	if s.inner != nil {
		s.inner.Close()
	}
}

func (s *Subscription) announce() {
	s.changed.Notify()
	if f := s.onChange.Load(); f != nil {
		(*f)()
	}
}

// Await waits a moment for a pod that is not known yet.
func (w *Watch) Await(ctx context.Context) {
	if pod, changed := w.Pod(); pod == nil {
		select {
		case <-changed:
		case <-ctx.Done():
		case <-time.After(newPodWait):
		}
	}
}

// OnChange sets a function that is called whenever the set may have changed. It may run with the subscription's lock
// held, so it must not block or call the subscription.
func (s *Subscription) OnChange(f func()) { s.onChange.Store(&f) }

// Set returns the current set, its generation, and a channel that is closed when it changes. The set is nil until the
// pods and the policies have been read.
func (s *Subscription) Set() (*policy.Set, uint64, <-chan struct{}) {
	changed := s.changed.Next()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.inner == nil {
		return nil, 0, changed
	}
	set, generation, _ := s.inner.Set()
	return set, generation, changed
}

// Close ends the subscription.
func (s *Subscription) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	s.release()
	x := s.index
	key := keyOf(&s.workload)
	x.mu.Lock()
	defer x.mu.Unlock()
	others := slices.DeleteFunc(slices.Clone(x.subscriptions[key]), func(o *Subscription) bool { return o == s })
	x.subscriptions[key] = others
	if len(others) == 0 {
		delete(x.subscriptions, key)
	}
}
