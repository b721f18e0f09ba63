package pods

import (
	"context"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
)

// newPodWait is how long a pod may take to appear in the watch. Without it, a new pod could briefly get a set that
// lacks its annotations. A workload that is no pod gets its first set after this time.
const newPodWait = 2 * time.Second

// Subscription tracks the policy set of a workload that an agent describes, with the details of its pod added.
type Subscription struct {
	cancel  context.CancelFunc
	changed notify.Signal

	mu  sync.Mutex // guards set
	set *policy.Set
}

// Follow keeps a workload's set up to date until Close.
func (x *Index) Follow(a *attach.Attacher, workload policy.Workload) *Subscription {
	ctx, cancel := context.WithCancel(context.Background())
	s := &Subscription{cancel: cancel}
	go func() {
		w, err := x.Watch(ctx, Query{Key: keyOf(&workload), ServiceAccount: workload.ServiceAccount})
		if err != nil {
			return
		}
		defer w.Close()
		w.Await(ctx)
		_ = w.Sets(ctx, a, func(pod *policy.Workload) (policy.Workload, error) { // ends only with ctx
			if pod != nil { // a deleted pod keeps its policies while it shuts down
				workload.Pod = pod.Pod
			}
			return workload, nil
		}, s.publish)
	}()
	return s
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

func (s *Subscription) publish(set *policy.Set) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.set = set
	s.changed.Notify()
	return nil
}

// Set returns the current set, its generation, and a channel that is closed when it changes. The set is nil until the
// pods and the policies have been read.
func (s *Subscription) Set() (*policy.Set, uint64, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.set == nil {
		return nil, 0, s.changed.Next()
	}
	return s.set, s.set.Generation, s.changed.Next()
}

// Close ends the subscription.
func (s *Subscription) Close() { s.cancel() }
