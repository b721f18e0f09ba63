package restarts

import (
	"cmp"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/rotate/phases"
)

const (
	// stopTime is the estimate for a pod to stop, and for its replacement to be created.
	stopTime = 5 * time.Second
	// maxStart bounds the estimate for a pod's start. One that became ready later has probably been ready before.
	maxStart, usualStart = 10 * time.Minute, 15 * time.Second
	// maxObstacles limits the owners that a plan names.
	maxObstacles = 20
)

// estimate adds up the time that restarts take.
type estimate struct {
	pods           int
	total, longest time.Duration // of all owners, and of the slowest with its delay
	delay          time.Duration // the longest
}

// add adds some pods of an owner, whose restarts begin after a delay. They start as fast as the fastest did before.
func (e *estimate) add(o *owner, pods int, delay time.Duration) {
	if pods == 0 {
		return
	}
	start := maxStart
	for _, p := range o.pods {
		if took := p.ReadySince.Sub(p.Created); took >= 0 {
			start = min(start, took)
		}
	}
	if start == maxStart {
		start = usualStart
	}
	length := time.Duration(pods) * (stopTime + start + settleTime)
	e.pods += pods
	e.total += length
	e.delay = max(e.delay, delay)
	e.longest = max(e.longest, max(delay, 0)+length)
}

func (e *estimate) length(s Settings) time.Duration {
	return max(e.longest, e.delay+e.total/time.Duration(max(s.concurrent, 1)))
}

// Foresee implements planner.Restarts.
func (e *Evidence) Foresee(state *document.DomainState, linkerd bool, now time.Time) (f phases.RestartsForecast) {
	s := e.surveyor.survey(state, now)
	f.Covered = map[string]bool{}
	var roots, leaves estimate
	for _, o := range s.sorted() {
		var evicted []*asking
		var blocked string
		delay := evictAfter
		for _, a := range o.asking {
			f.Covered[a.Key()] = true
			switch hasProxy := a.linkerd && linkerd; {
			case a.Finishes || (!a.roots && !hasProxy):
			case a.obstacle != "":
				blocked = a.obstacle
			default:
				evicted = append(evicted, a)
				if hasProxy && a.Namespace != s.linkerd.Namespace {
					delay = evictAfter + s.config.Propagation
				}
			}
		}
		roots.add(o, len(evicted), delay)
		leaves.add(o, collect.Count(evicted, func(a *asking) bool { return a.leaf }), evictAfter)
		x := e.progress.of(o.ownerKey)
		if why := cmp.Or(blocked, x.lastingRefusal(now)); why != "" && len(f.Obstacles) < maxObstacles {
			f.Obstacles = append(f.Obstacles, stuck(o, "a pod will have to restart; "+why, "correct that, or restart it yourself"))
		}
	}
	f.ForRoots = phases.RestartRound{Pods: roots.pods, Lasts: roots.length(s.config.Settings)}
	f.ForLeaves = phases.RestartRound{Pods: leaves.pods, Lasts: leaves.length(s.config.Settings)}
	return f
}
