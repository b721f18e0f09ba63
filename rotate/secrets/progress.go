package secrets

import (
	"maps"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/kube/certmanager"
)

// stallTime is how long a renewal may take, and how long cert-manager may finish none, before either counts as stalled.
const stallTime = time.Minute

// retries spaces the triggers that do not help, such as those for a Certificate that is refused. cert-manager itself
// does not retry while the Secret is valid.
var retries = backoff.Backoff{Initial: 15 * time.Second, Max: time.Hour}

// progress remembers what has become of the renewals. It is in memory only, so a new leader tries each once more.
// It is safe for concurrent use.
type progress struct {
	mu       sync.Mutex
	renewals map[string]*renewal // by the Certificate's UID; only of those that are due or lag
	caughtUp map[string]bool     // the UIDs of those that have had what the current phase requires
	phase    phaseKey            // the current one
	moved    time.Time           // when a renewal last helped, or the wait for one began
}

// phaseKey identifies a phase of a rotation. A repeated phase has another start.
type phaseKey struct {
	rotation string
	since    int64
}

// renewal is the state of one Certificate that needs a renewal.
type renewal struct {
	began time.Time // when it was first triggered or seen to be issuing
	need  need      // for which it was last triggered
	tries int       // triggers for that need
	retry time.Time // when it may be triggered for that need again
	err   error     // of the last trigger
}

// need is why a renewal is due. A new one ends the wait between retries.
type need struct {
	reason     Reason
	generation uint64 // of the bundle
	phase      phaseKey
}

func newProgress(now time.Time) *progress {
	return &progress{renewals: map[string]*renewal{}, caughtUp: map[string]bool{}, moved: now}
}

func phaseOf(r *document.Rotation) phaseKey {
	if r == nil {
		return phaseKey{}
	}
	return phaseKey{r.ID, r.Since.UnixNano()}
}

// observe updates the record from a current snapshot.
func (p *progress) observe(t *Target, all []*certmanager.Certificate) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r := t.state.Rotation
	if phase := phaseOf(r); phase != p.phase || (r != nil && r.Paused != nil) {
		p.phase = phase
		p.moved = t.now
		clear(p.caughtUp)
	}
	gated := hasGate(r)
	open := map[string]bool{}
	for _, c := range all {
		reason, _ := t.Due(c)
		lags := gated && t.lags(c) != ""
		first := gated && !lags && !p.caughtUp[c.UID]
		if first {
			p.caughtUp[c.UID] = true
		}
		switch x := p.renewals[c.UID]; {
		case reason != "" || lags:
			open[c.UID] = true
			if c.Issuing {
				p.begin(c.UID, t.now)
			}
		case x != nil && (first || !gated):
			p.moved = t.now
		}
	}
	maps.DeleteFunc(p.renewals, func(uid string, _ *renewal) bool { return !open[uid] })
}

// begin notes that a Certificate's renewal has begun, unless an earlier one has yet to help. The caller holds mu.
func (p *progress) begin(uid string, now time.Time) *renewal {
	if p.renewals[uid] == nil {
		p.renewals[uid] = &renewal{began: now}
	}
	return p.renewals[uid]
}

// triggered records a trigger and its result.
func (p *progress) triggered(uid string, n need, err error, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	x := p.begin(uid, now)
	if x.need != n {
		x.need = n
		x.tries = 0
	}
	x.retry = now.Add(retries.Delay(x.tries))
	x.tries++
	x.err = err
}

// of returns the state of a Certificate's renewal, and whether it has had what the current phase requires.
func (p *progress) of(uid string, r *document.Rotation) (x renewal, caughtUp bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if have := p.renewals[uid]; have != nil {
		x = *have
	}
	return x, p.phase == phaseOf(r) && p.caughtUp[uid]
}

// restart begins the wait for progress anew.
func (p *progress) restart(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.moved = now
}

// moving reports whether cert-manager has recently made progress in a rotation's phase, or has had no time to.
func (p *progress) moving(r *document.Rotation, now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return now.Sub(clock.Later(p.moved, r.Since)) < stallTime
}

// stalled reports whether the renewal has taken too long.
func (x renewal) stalled(now time.Time) bool {
	return !x.began.IsZero() && now.Sub(x.began) >= stallTime
}

// hasGate reports whether a rotation, which may be nil, is in a phase that waits for Secrets.
func hasGate(r *document.Rotation) bool {
	return r != nil && r.Kind == document.KindRoot &&
		(r.Phase == document.PhaseDistribute || r.Phase == document.PhaseReissue || r.Phase == document.PhaseRetire)
}

// failing reports whether the last trigger of a renewal that is still needed has failed.
func (p *progress) failing() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, x := range p.renewals {
		if x.err != nil {
			return true
		}
	}
	return false
}
