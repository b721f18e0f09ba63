package evidence

import (
	"cmp"
	"time"

	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// This file decides whether a rotation waits for a consumer. judge compares the consumer's certificates and roots with
// the goal. compare adds the rules for locked-out clients and for programs. classify adds skips, expiry and exemptions,
// and is what the rest of the package calls. A consumer counts if a gate waits for it.

// verdict is a consumer's state relative to a goal.
type verdict struct {
	// reason says whether a rotation waits for it. For an agent, only explain gives the exact reason to wait.
	reason wait.Reason
	why    string // set if it needs action; see explain

	behind     bool   // it has not reached the goal, whether or not it counts
	here       bool   // it is connected, and lags according to its own report
	until      uint32 // how long it counts as lagging at most
	lastExpiry uint32 // of any certificate that it may hold
}

// needsAction makes a lagging consumer wait for an admin.
func (v *verdict) needsAction(why string) {
	v.reason = wait.NeedsAction
	v.why = statusrecord.NeedsAction + why
}

// mayRun reports whether a consumer may be in use. If so, its programs count, whether or not a gate waits for it.
func (v *verdict) mayRun() bool { return v.reason != wait.Expired && v.reason != wait.Gone }

// isExcluded reports whether a consumer can never renew.
func (v *verdict) isExcluded() bool { return v.reason == wait.Excluded || v.reason == wait.CutOff }

// classify decides whether a consumer counts, for the gates, the forecast and all lists. It returns the entry as the
// gates see it, without the consumers that an admin has skipped. The caller holds mu and the shard.
func (l *Ledger) classify(consumer uint64, e *entry, a target) (*entry, verdict) {
	if a.skips {
		e = l.withoutSkipped(consumer, e, a.now)
	}
	v := l.compare(e, a)
	reachedBeforeRestart := !a.forecast && e.reached != 0 && e.reached == l.since
	switch exempt := l.exemption(e, &v, a.now); {
	case int64(v.lastExpiry)*1000 <= a.now:
		v.reason = wait.Expired
	case exempt != 0:
		v.reason = exempt
	case a.skips && l.leavesAbsent() && l.isAbsent(e, a.now):
		v.reason = wait.Absent
	case !v.behind || (reachedBeforeRestart && !v.here):
		v.reason = wait.Current
	default:
		v.reason = cmp.Or(v.reason, wait.Follows)
	}
	return e, v
}

// exemption returns why no rotation waits for a consumer, or 0. A consumer that is connected and reports that it lags
// is exempt only if an admin has skipped it.
func (l *Ledger) exemption(e *entry, v *verdict, now int64) wait.Reason {
	switch {
	case l.released(e):
		return wait.Gone
	case e.skipped:
		return wait.Skipped
	case v.here:
		return 0
	case l.isBarred(e):
		return wait.Excluded
	case l.holdsOnlyRemoved(e):
		return wait.CutOff
	case l.postdated(e, cmp.Or(v.until, l.streamedUntil(e)), now):
		return wait.Postdated
	}
	return 0
}

// compare compares a consumer with the goal, as judge does, and then applies the rules of lockout.go and programs.go. A
// forecast gets only judge's result, because it lists those cases itself.
//
// A client with FixedRoots never gets a bundle, so it cannot reach a generation. That blocks only a root rotation, and
// only if nothing else tracks its roots.
func (l *Ledger) compare(e *entry, a target) verdict {
	if a.forecast {
		return e.judge(&a, false)
	}
	fixed := e.client != nil && e.client.FixedRoots
	trackedElsewhere := func() bool { return l.rootsVisible != nil && l.rootsVisible(*e.client) }
	if fixed && (!l.goal.Live || trackedElsewhere()) {
		a.generation = 0
	}
	v := e.judge(&a, false)
	if e.skipped {
		return v
	}
	l.prolong(e, &a, &v)
	e.holdForPrograms(&a, &v)
	if fixed && a.generation > 0 && v.behind {
		if running, known := l.isRunning(e.client); running || !known {
			v.needsAction("the roots of this Linkerd proxy cannot be read from its pod; restart it with the current " +
				"roots, then override the gate")
		}
	}
	return v
}

// explain describes a consumer that a rotation waits for. It is separate from classify because formatting is too costly
// to do for every consumer of a scan.
func (e *entry) explain(a *target, v verdict) (why string, _ wait.Reason) {
	if v.why == "" {
		v = e.judge(a, true)
	}
	return v.why, cmp.Or(v.reason, wait.Follows)
}

// eachClassified calls f for every consumer. The caller holds mu.
func (l *Ledger) eachClassified(a target, f func(consumer uint64, e *entry, v verdict)) {
	l.each(func(consumer uint64, e *entry) {
		e, v := l.classify(consumer, e, a)
		f(consumer, e, v)
	})
}

// eachAgent calls f for every agent that may run, whatever the goal and the skips. The caller holds mu.
func (l *Ledger) eachAgent(now time.Time, f func(e *entry, v verdict)) {
	a := target{now: now.UnixMilli(), forecast: true}
	l.each(func(consumer uint64, e *entry) {
		if !e.agent {
			return
		}
		if _, v := l.classify(consumer, e, a); v.mayRun() || e.connected() {
			f(e, v)
		}
	})
}
