package ecds

import (
	"cmp"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/wasm/closer"
	"github.com/chancery-project/chancery/sds/consumers"
)

const (
	// firstPoliciesTimeout is how long proxies wait for the first policies. After it they are sent deny-all filters.
	firstPoliciesTimeout = 5 * time.Second
	// stateDelay is how long ACKs are batched before the State is updated.
	stateDelay   = 10 * time.Millisecond
	maxRejected  = 5
	maxNACKBytes = 1000
)

// Workload holds one workload's policies and tracks the proxies that enforce them. It is safe for concurrent use.
type Workload struct {
	logger *slog.Logger
	budget func(size int) error // see LimitCompiled

	mu           sync.Mutex                     // guards the rest, and all subscriptions
	policies     *policies                      // the latest set; nil until the first arrives or times out
	changed      notify.Guarded                 // notified when the streams must check for updates
	processes    map[consumers.Process]*process // those with at least one stream
	state        State
	stateDue     bool           // an update of state is scheduled
	stateChanged notify.Guarded // notified when state changes
	waiting      *time.Timer    // for firstPoliciesTimeout
	closing      orders
	marking      orders

	scheduled sync.Map // the handles of the connections that close later
}

// State describes the proxies that enforce a workload's policies.
type State struct {
	// Taken is the number, as returned by Enforce, of the latest set that all proxies have acknowledged. It is 0 if
	// there are no proxies or one has no set yet.
	Taken      uint64
	Consumers  int         // connected processes
	Rejections []Rejection // of the latest set; at most 5
}

// Rejection is a proxy's NACK of a resource, with its error message.
type Rejection struct{ Resource, Consumer, Why string }

// NewWorkload returns a workload without policies.
func NewWorkload(logger *slog.Logger) *Workload {
	w := &Workload{logger: cmp.Or(logger, slog.New(slog.DiscardHandler)), processes: map[consumers.Process]*process{}}
	w.closing.name = closer.Filter
	w.marking.name = closer.MarkFilter
	w.waiting = time.AfterFunc(firstPoliciesTimeout, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.policies == nil {
			w.logger.Error("no policies received for this workload; proxies are configured to deny all traffic",
				"waited", firstPoliciesTimeout.String())
			w.set(&policies{})
		}
	})
	return w
}

// LimitCompiled has budget called with the bytes that a set's compiled filters take, as they grow. After an error,
// further ports and Services get deny-all filters. Call it before the workload is shared.
func (w *Workload) LimitCompiled(budget func(size int) error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.budget = budget
	if w.policies != nil { // from a cache
		w.policies.budget = budget
	}
}

// Enforce starts serving a policy set and returns its number, which increases with each call; see State.Taken. A set
// that does not compile is rejected as a whole, and the previous one stays in effect.
func (w *Workload) Enforce(set *policy.Set) (number uint64, err error) {
	effective, err := policy.NewEffective(set)
	if err != nil {
		return 0, err
	}
	next := &policies{effective: effective, budget: w.budget, history: historyOf(set)}
	if _, err := next.chain(scope{}); err != nil {
		return 0, err
	}
	for _, service := range set.Services() {
		if _, err := envoy.Compile(effective.ForService(service), envoy.Options{}); err != nil {
			return 0, err
		}
	}
	for in := range w.askedNow() { // compile without holding the lock
		_, _ = next.chain(in) // an error recurs for the stream that requests the scope
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.set(next)
	return next.number, nil
}

// askedNow calls asked with the lock held.
func (w *Workload) askedNow() map[scope]bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.asked()
}

// set installs a new policy set. mu is held.
func (w *Workload) set(next *policies) {
	w.waiting.Stop()
	next.number = 1
	next.arrived = time.Now()
	if w.policies != nil {
		next.number = w.policies.number + 1
		next.keep(w.policies, w.asked())
		if w.policies.effective != nil {
			next.history = next.history.after(w.policies.history, &update{number: next.number, arrived: next.arrived})
		}
	}
	w.policies = next
	for _, p := range w.processes {
		w.startTransition(p)
	}
	w.wake()
}

// wake makes all streams check for updates. mu is held.
func (w *Workload) wake() { w.changed.Notify() }

// asked returns the scopes that are being served. mu is held.
func (w *Workload) asked() map[scope]bool {
	scopes := map[scope]bool{}
	for _, p := range w.processes {
		for sub := range p.streams {
			for name, e := range sub.Names {
				if _, in, _ := parse(name); !e.unknown && e.Sent != nil && e.Sent.Packed != nil {
					scopes[in] = true
				}
			}
		}
	}
	return scopes
}

// Effective returns the policies in effect. It returns nil if none are known, and the caller must then deny everything.
func (w *Workload) Effective() *policy.Effective {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.policies == nil {
		return nil
	}
	return w.policies.effective
}

// Watch returns the policies in effect, or nil if none are known, and a channel that is closed when they may have
// changed.
func (w *Workload) Watch() (*policy.Effective, <-chan struct{}) {
	p, changed := w.current()
	if p == nil {
		return nil, changed
	}
	return p.effective, changed
}

// current returns the policies to send, or nil if there are none yet.
func (w *Workload) current() (*policies, <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.policies, w.changed.Next()
}

// State returns the current State and a channel that is closed when it changes.
func (w *Workload) State() (State, <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state, w.stateChanged.Next()
}

// scheduleStateUpdate updates the State after a short delay, because one change causes many ACKs. mu is held.
func (w *Workload) scheduleStateUpdate() {
	if w.stateDue {
		return
	}
	w.stateDue = true
	time.AfterFunc(stateDelay, w.updateState)
}

// updateState recomputes the State.
func (w *Workload) updateState() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stateDue = false
	var s State
	first := true
	for _, p := range w.processes {
		enforces := false
		for sub := range p.streams {
			for name, e := range sub.Names {
				if e.unknown {
					continue
				}
				enforces = true
				if first || e.taken < s.Taken {
					s.Taken = e.taken
					first = false
				}
				if e.rejected != "" {
					s.Rejections = append(s.Rejections, Rejection{name, sub.who(), e.rejected})
				}
			}
		}
		if enforces {
			s.Consumers++
		}
	}
	if s.Taken > w.state.Taken {
		w.policies.history.taken(s.Taken, time.Now())
	}
	slices.SortFunc(s.Rejections, func(a, b Rejection) int {
		return cmp.Or(cmp.Compare(a.Resource, b.Resource), cmp.Compare(a.Consumer, b.Consumer))
	})
	s.Rejections = s.Rejections[:min(len(s.Rejections), maxRejected)]
	if s.Taken == w.state.Taken && s.Consumers == w.state.Consumers && slices.Equal(s.Rejections, w.state.Rejections) {
		return
	}
	w.state = s
	w.stateChanged.Notify()
}
