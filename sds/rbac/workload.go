package rbac

import (
	"cmp"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/sds/consumers"
)

const (
	// patience is how long consumers are left to wait for the first word on their policies. After that they are told to deny all (decision D26).
	patience = 5 * time.Second
	// gather is how long acknowledgements are gathered before they are counted.
	gather      = 10 * time.Millisecond
	maxRejected = 5
	maxWhy      = 1000
)

// Workload has the policies of one workload, and knows who enforces them. Its methods are safe for concurrent use.
type Workload struct {
	logger *slog.Logger

	mu        sync.Mutex // guards all below, and the entries of streams
	policies  *policies  // the newest; nil: to be waited for
	changed   chan struct{}
	processes map[consumers.Process]*process // with a stream or more
	state     State
	looking   bool          // it is brought up to date soon
	said      chan struct{} // closed when the state is another one
	waiting   *time.Timer   // for the first word
}

// State is what is known of those who enforce the policies of a workload.
type State struct {
	// Taken is what Enforce has returned for the newest policies that all of them have; 0 if one has none, or there is nobody.
	Taken      uint64
	Consumers  int         // processes that are connected
	Rejections []Rejection // of the newest policies, at most 5
}

// Rejection is a proxy's word on why it did not take a resource.
type Rejection struct{ Resource, Consumer, Why string }

// NewWorkload returns a workload of which nothing is known yet.
func NewWorkload(logger *slog.Logger) *Workload {
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	w := &Workload{logger: logger, changed: make(chan struct{}), processes: map[consumers.Process]*process{}, said: make(chan struct{})}
	w.waiting = time.AfterFunc(patience, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.policies == nil {
			w.logger.Error("no policies received for this workload; proxies are configured to deny all traffic",
				"waited", patience.String())
			w.set(&policies{})
		}
	})
	return w
}

// Enforce has policies enforced, and returns the number by which State says that all have them; it grows. What cannot be compiled is an error: what
// was enforced before stands.
func (w *Workload) Enforce(set *policy.Set) (number uint64, err error) {
	effective, err := policy.NewEffective(set)
	if err != nil {
		return 0, err
	}
	next := &policies{effective: effective}
	if _, err := next.chain(0); err != nil {
		return 0, err
	}
	for port := range w.askedNow() { // by nobody held up
		_, _ = next.chain(port) // whoever asks for it is told the error
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.set(next)
	return next.number, nil
}

func (w *Workload) askedNow() map[uint16]bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.asked()
}

// set takes others over. mu is held.
func (w *Workload) set(next *policies) {
	w.waiting.Stop()
	next.number = 1
	if w.policies != nil {
		next.number = w.policies.number + 1
		next.keep(w.policies, w.asked())
	}
	w.policies = next
	for _, p := range w.processes {
		w.lead(p)
	}
	w.wake()
}

// wake has all streams look what is new for them. mu is held.
func (w *Workload) wake() {
	close(w.changed)
	w.changed = make(chan struct{})
}

// asked returns the ports that consumers ask for. mu is held.
func (w *Workload) asked() map[uint16]bool {
	ports := map[uint16]bool{}
	for _, p := range w.processes {
		for sub := range p.streams {
			for name, e := range sub.Names {
				if _, port, _ := parse(name); !e.unknown && e.Sent != nil && e.Sent.Packed != nil {
					ports[port] = true
				}
			}
		}
	}
	return ports
}

// Effective returns the policies that count; nil while nothing is known, when everything is to be denied (decision D26).
func (w *Workload) Effective() *policy.Effective {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.policies == nil {
		return nil
	}
	return w.policies.effective
}

// current returns the policies to send; nil for none yet.
func (w *Workload) current() (*policies, <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.policies, w.changed
}

// State returns what is known of those who enforce the policies, and a channel that is closed when that is something else.
func (w *Workload) State() (State, <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state, w.said
}

// look has the state brought up to date a moment later: a change is acknowledged by many. mu is held.
func (w *Workload) look() {
	if w.looking {
		return
	}
	w.looking = true
	time.AfterFunc(gather, w.count)
}

// count brings the state up to date.
func (w *Workload) count() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.looking = false
	var s State
	first := true
	for _, p := range w.processes {
		enforces := false
		for sub := range p.streams {
			for name, e := range sub.Names {
				if e.unknown {
					continue
				}
				if enforces = true; first || e.taken < s.Taken {
					s.Taken, first = e.taken, false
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
	slices.SortFunc(s.Rejections, func(a, b Rejection) int {
		return cmp.Or(cmp.Compare(a.Resource, b.Resource), cmp.Compare(a.Consumer, b.Consumer))
	})
	s.Rejections = s.Rejections[:min(len(s.Rejections), maxRejected)]
	if s.Taken == w.state.Taken && s.Consumers == w.state.Consumers && slices.Equal(s.Rejections, w.state.Rejections) {
		return
	}
	w.state = s
	close(w.said)
	w.said = make(chan struct{})
}
