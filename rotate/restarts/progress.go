package restarts

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
)

// stallTime is how long a restart may take after a theft, before the rotation and other owners stop waiting for it.
const stallTime = time.Minute

// retries spaces the attempts for one owner.
var retries = backoff.Backoff{Initial: 2 * time.Second, Max: 30 * time.Second}

// restart is the replacement of one pod. It lasts until the pod's owner is whole again.
type restart struct {
	pod, uid string
	wasReady bool
	theft    bool      // it removes a stolen root
	rotation string    // the ID of the one that needs it, or ""
	began    time.Time // zero if there is no restart
	since    time.Time // from when the owner has not been whole; earlier than began if a replacement is replaced
	deadline time.Time // after which it has failed
	size     int       // of the owner before
	evicted  bool      // by this replica; otherwise the pod was only seen to leave
	lacks    string    // what keeps the owner from being whole
}

// String describes a restart that is not complete.
func (r restart) String() string {
	return "it began with pod " + r.pod + " at " + text.Time(r.began) + ", and " + r.lacks
}

func (r restart) isRecent(now time.Time) bool { return now.Sub(r.since) < stallTime }

// hasStalled reports whether a restart after a theft has taken so long that nothing else waits for it.
func (r restart) hasStalled(now time.Time) bool { return r.theft && !r.isRecent(now) }

func (r restart) hasFailed(now time.Time) bool { return !r.began.IsZero() && now.After(r.deadline) }

// ownerProgress is what a replica remembers of an owner.
type ownerProgress struct {
	restart restart
	leaving []restart // one for each pod that could be evicted next

	checked bool      // its next eviction has been tried
	refusal string    // why the last attempt failed, or ""
	refused time.Time // when the refusals began
	tries   int
	retry   time.Time // when the API server is asked again
	waiting time.Time // since when a pod has been due without a restart
}

// heldBy returns another pod of the owner that keeps a pod from being evicted, or nil. One that has only just become
// ready counts once the pod has waited for stallTime, because that means that it keeps failing.
func (x *ownerProgress) heldBy(o *owner, a *asking, now time.Time) *Pod {
	if !x.waiting.IsZero() && now.Sub(x.waiting) > stallTime {
		return o.unready(a.Pod, settleTime, now)
	}
	return o.unready(a.Pod, 0, now)
}

// lastingRefusal returns why the attempts have failed for at least stallTime, or "".
func (x *ownerProgress) lastingRefusal(now time.Time) string {
	if now.Sub(x.refused) < stallTime {
		return ""
	}
	return x.refusal
}

// backOff schedules the next request about the owner.
func (x *ownerProgress) backOff(now time.Time) {
	x.retry = now.Add(retries.Delay(x.tries))
	x.tries++
}

// progress remembers the restarts. It is in memory only, and safe for concurrent use.
type progress struct {
	timeout time.Duration

	mu       sync.Mutex
	owners   map[ownerKey]ownerProgress
	observed bool // there has been a survey
}

func (p *progress) of(key ownerKey) ownerProgress {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.owners[key]
}

func (p *progress) all() map[ownerKey]ownerProgress {
	p.mu.Lock()
	defer p.mu.Unlock()
	return maps.Clone(p.owners)
}

func (p *progress) update(key ownerKey, change func(*ownerProgress)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	x := p.owners[key]
	change(&x)
	p.owners[key] = x
}

// restartOf returns the restart that would replace a pod, before it has begun.
func restartOf(s *survey, o *owner, a *asking) restart {
	r := restart{pod: a.Name, uid: a.UID, size: o.size(), wasReady: !a.ReadySince.IsZero()}
	r.theft = s.isTheft() && a.rotation.why != ""
	if s.running() != nil && a.rotation.why != "" {
		r.rotation = s.rotation.ID
	}
	return r
}

// begin returns an owner's progress once a restart has begun. An earlier one may not have made it whole.
func (p *progress) begin(r, earlier restart, now time.Time) ownerProgress {
	r.began = now
	r.since = now
	if !r.wasReady {
		r.since = cmp.Or(earlier.since, now)
	}
	r.size = max(r.size, earlier.size)
	r.deadline = now.Add(p.timeout)
	r.lacks = "that pod is still stopping"
	return ownerProgress{restart: r}
}

// observe updates the record from a current survey. A pod that needed a restart and has left begins one, whoever has
// removed it. So each replica knows the restarts of the leader.
func (p *progress) observe(s *survey) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for key, o := range s.owners {
		if _, known := p.owners[key]; !known && len(o.asking) > 0 {
			p.owners[key] = p.resume(s, o)
		}
	}
	p.observed = true
	for key, x := range p.owners {
		o := s.owner(key)
		x = p.follow(x, o, s.now)
		x.restart.theft = x.restart.theft || (s.isTheft() && s.running() != nil) // also if it began earlier
		x.leaving = nil
		due := false
		for _, a := range o.asking {
			due = due || s.due(a).why != ""
			if a.obstacle == "" && (!a.rotation.from.IsZero() || !a.upkeep.from.IsZero()) {
				x.leaving = append(x.leaving, restartOf(s, o, a))
			}
		}
		switch {
		case !due:
			x.waiting = time.Time{}
			x.refusal = ""
		case x.waiting.IsZero():
			x.waiting = s.now
		}
		p.owners[key] = x
		optedOut := len(o.asking) == 0 && o.size() > 0
		if optedOut || (!due && x.restart.began.IsZero() && len(x.leaving) == 0) {
			delete(p.owners, key)
		}
	}
}

// resume returns the progress of an owner that is not known yet. A replica that starts during a rotation takes a pod
// that was created in this phase, and is not ready, for a replacement.
func (p *progress) resume(s *survey, o *owner) ownerProgress {
	if r := s.running(); r != nil && !p.observed {
		for _, a := range o.asking {
			if a.obstacle == "" && (a.roots || a.linkerd) && a.ReadySince.IsZero() && a.Created.After(r.Since) {
				return p.begin(restart{pod: a.Name, rotation: r.ID, size: o.size()}, restart{}, a.Created)
			}
		}
	}
	return ownerProgress{}
}

// follow returns an owner's progress with its restart updated from its pods. It changes nothing.
func (p *progress) follow(x ownerProgress, o *owner, now time.Time) ownerProgress {
	live := map[string]bool{}
	for _, pod := range o.pods {
		live[pod.UID] = pod.Deletion.IsZero()
	}
	if i := slices.IndexFunc(x.leaving, func(r restart) bool { return !live[r.uid] && r.uid != x.restart.uid }); i >= 0 {
		x = p.begin(x.leaving[i], x.restart, now)
	}
	r := &x.restart
	switch pod := o.unready(nil, settleTime, now); {
	case r.began.IsZero() || live[r.uid]: // the watch may not show the eviction yet
	case pod == nil:
		r.lacks = "that pod has no replacement yet"
	case pod.UID == r.uid:
		r.lacks = "that pod is still stopping"
		r.deadline = clock.Later(r.deadline, pod.Deletion.Add(p.timeout))
	default:
		r.lacks = "pod " + pod.Name + " is not ready"
		if !pod.ReadySince.IsZero() && pod.Deletion.IsZero() {
			r.lacks = "pod " + pod.Name + " has not been ready for " + text.Duration(settleTime) + " yet"
		}
	}
	return x
}

// tried records why an attempt has failed, or with "" that it has not.
func (p *progress) tried(key ownerKey, refusal string, now time.Time) {
	p.update(key, func(x *ownerProgress) {
		if x.refusal == "" {
			x.refused = now
		}
		x.refusal = refusal
		x.checked = true
		if refusal != "" {
			x.backOff(now)
		}
	})
}
