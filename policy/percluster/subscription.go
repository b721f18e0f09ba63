package percluster

import (
	"reflect"
	"sync"
	"sync/atomic"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
)

// Subscription tracks one workload's policy set. Its methods are like those of attach.Subscription.
type Subscription interface {
	Set() (*policy.Set, uint64, <-chan struct{})
	OnChange(func())
	Close()
}

// Share keeps a workload's set up to date until Close, like attach.Attacher.Share. Workload.Cluster selects the
// attacher.
func (v *Attachers) Share(w policy.Workload) Subscription {
	if len(v.own) == 0 {
		return v.all.Share(w)
	}
	s := &subscription{attachers: v, workload: w}
	if own := v.own[w.Cluster]; own != nil {
		s.own = own.Share(w)
		s.own.OnChange(s.announce)
	}
	if s.own == nil || !v.isolated {
		s.all = v.all.Share(w)
		s.all.OnChange(s.announce)
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.subscriptions[s] = true
	return s
}

// subscription combines a workload's sets on a server with several clusters.
type subscription struct {
	attachers *Attachers
	workload  policy.Workload
	// own follows the attacher of the workload's cluster, and is nil if it has none. all follows the attacher of all
	// clusters, and is nil if own is set and the clusters are isolated.
	own, all *attach.Subscription
	changed  notify.Signal
	onChange atomic.Pointer[func()]

	mu      sync.Mutex // guards the rest
	inputs  inputs
	set     *policy.Set
	outcome Outcome
}

// inputs are the arguments of the last call of Inherit, whose result is reused while they stay the same.
type inputs struct {
	own, all  *policy.Set
	annotated bool
}

func (s *subscription) announce() {
	s.changed.Notify()
	if f := s.onChange.Load(); f != nil {
		(*f)()
	}
}

func (s *subscription) OnChange(f func()) { s.onChange.Store(&f) }

func (s *subscription) Set() (*policy.Set, uint64, <-chan struct{}) {
	changed := s.changed.Next()
	var set *policy.Set
	switch {
	case s.all == nil:
		set, _, _ = s.own.Set()
	case s.own != nil:
		set, _ = s.inherit()
	case s.attachers.Known(""): // wait for all sources: stored objects may be older than the agent's
		set, _, _ = s.all.Set()
	}
	if set == nil {
		return nil, 0, changed
	}
	return set, set.Generation, changed
}

// inherit returns the set of a workload that has both attachers, or nil while either is not known.
func (s *subscription) inherit() (*policy.Set, Outcome) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var in inputs
	in.own, _, _ = s.own.Set()
	in.all, _, _ = s.all.Set()
	s.attachers.mu.Lock()
	in.annotated = s.attachers.annotated[[2]string{s.workload.Cluster, s.workload.Namespace}]
	s.attachers.mu.Unlock()
	if in.own == nil || in.all == nil || in == s.inputs {
		return s.set, s.outcome
	}
	next, outcome := Inherit(in.own, in.all, in.annotated)
	s.inputs = in
	s.outcome = outcome
	if s.set != nil {
		next.Generation = s.set.Generation
		if reflect.DeepEqual(next, s.set) {
			return s.set, outcome
		}
	}
	// The sum of the generations is the same for all pods of a workload, which can then share one encoded set.
	next.Generation = max(in.own.Generation+in.all.Generation, next.Generation+1)
	s.set = next
	return next, outcome
}

func (s *subscription) Close() {
	for _, inner := range []*attach.Subscription{s.own, s.all} {
		if inner != nil {
			inner.Close()
		}
	}
	s.attachers.mu.Lock()
	defer s.attachers.mu.Unlock()
	delete(s.attachers.subscriptions, s)
}
