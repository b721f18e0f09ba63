package evidence

import (
	"cmp"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/document/wait"
)

// classifier decides whether a rotation waits for a consumer. It adds to the comparison with the goal the rules for
// locked-out clients, skips, expiry and exemptions. A consumer counts if a gate waits for it.
//
// A classifier serves one pass over the entries, during which the ledger's lock is held. Its methods that take an entry
// also need the lock of that entry's shard.
type classifier struct {
	config     *Config
	table      *table
	phase      phase
	skips      skipList
	previous   *previousProcess
	peers      *peerEvidence
	lockouts   *Lockouts
	liveness   livenessSources
	exclusions exclusionRules
}

// classifierLock takes the ledger's lock, and returns a classifier that is valid until unlock is called.
type classifierLock func() (c *classifier, unlock func())

// classify decides whether a consumer counts, for the gates, the forecast and all lists. It returns the entry as the
// gates see it, without the consumers that an admin has skipped.
func (c *classifier) classify(consumer uint64, e *entry, a target) (*entry, verdict) {
	if a.skips {
		e = c.skips.apply(consumer, e, a.now)
	}
	v := c.compare(e, a)
	reachedBeforeRestart := !a.forecast && e.reached != 0 && e.reached == c.phase.since
	switch exempt := c.exemption(e, &v, a.now); {
	case int64(v.lastExpiry)*1000 <= a.now:
		v.reason = wait.Expired
	case exempt != 0:
		v.reason = exempt
	case a.skips && c.skips.leavesAbsent() && c.isAbsent(e, a.now):
		v.reason = wait.Absent
	case !v.behind || (reachedBeforeRestart && !v.here):
		v.reason = wait.Current
	default:
		v.reason = cmp.Or(v.reason, wait.Follows)
	}
	return e, v
}

// compare compares a consumer with the goal, as judge does, and then applies the rules for locked-out clients and for
// programs. A forecast gets only judge's result, because it lists those cases itself.
//
// A client with FixedRoots never gets a bundle, so it cannot reach a generation. That blocks only a root rotation, and
// only if nothing else tracks its roots.
func (c *classifier) compare(e *entry, a target) verdict {
	if a.forecast {
		return a.judge(e, false)
	}
	fixed := e.client.renewer != nil && e.client.renewer.FixedRoots
	trackedElsewhere := func() bool { return c.liveness.rootsVisible != nil && c.liveness.rootsVisible(*e.client.renewer) }
	if fixed && (!c.phase.goal.Live || trackedElsewhere()) {
		a.generation = 0
	}
	v := a.judge(e, false)
	if e.skipped {
		return v
	}
	c.prolong(e, &a, &v)
	a.holdForPrograms(e, &v)
	if fixed && a.generation > 0 && v.behind {
		if running, known := c.liveness.isRunning(e.client.renewer); running || !known {
			v.needsAction("the roots of this Linkerd proxy cannot be read from its pod; restart it with the current " +
				"roots, then override the gate")
		}
	}
	return v
}

// prolong keeps a live client in the ledger beyond its expiry, also for later phases, and keeps it lagging until it
// reaches the goal.
func (c *classifier) prolong(e *entry, a *target, v *verdict) {
	if !c.phase.goal.Live || e.client.renewer == nil || len(e.issued) == 0 {
		return
	}
	running, known := c.liveness.isRunning(e.client.renewer)
	failed := c.lockouts.reasonFor(&e.client)
	// The client is alive if its pod runs or, where pods are not watched, if it has recently failed to renew.
	if !running && (known || failed == "") {
		return
	}
	expiry := v.lastExpiry
	v.lastExpiry = max(v.lastExpiry, a.heldUntil())
	if !a.mustRenew(e) || c.phase.goal.Urgent {
		return
	}
	v.behind = true
	v.until = v.lastExpiry
	switch {
	case failed != "":
		v.needsAction(fmt.Sprintf("it cannot renew (%s); its certificate's expiry is %s", failed,
			formatSeconds(expiry)))
	case int64(expiry)*1000 <= a.now:
		v.needsAction(fmt.Sprintf("its pod is running, but its certificate expired at %s; check that it "+
			"can reach the server and has the current roots (CA_ROOT_CA)", formatSeconds(expiry)))
	}
}

// verifiesHere reports whether this replica counts a consumer's programs. It does not if the consumer is excluded, or
// if another replica has heard from it since and so counts it.
func (c *classifier) verifiesHere(consumer uint64, e *entry, v verdict) bool {
	switch {
	case e.agent.connected():
		return !e.agent.isStandIn
	// A client without certificates has renewed under another consumer ID.
	case !e.isAgent && len(e.issued) == 0, v.reason.Waits() && c.peers.hasSettled(consumer, &c.phase):
		return false
	}
	return !v.isExcluded() && (v.reason != wait.Skipped || !c.exclusions.isExcluded(e))
}

// eachClassified calls f for every consumer.
func (c *classifier) eachClassified(a target, f func(consumer uint64, e *entry, v verdict)) {
	c.table.each(func(consumer uint64, e *entry) {
		e, v := c.classify(consumer, e, a)
		f(consumer, e, v)
	})
}

// eachAgent calls f for every agent that may run, whatever the goal and the skips.
func (c *classifier) eachAgent(now time.Time, f func(e *entry, v verdict)) {
	a := target{now: now.UnixMilli(), forecast: true}
	c.table.each(func(consumer uint64, e *entry) {
		if !e.isAgent {
			return
		}
		if _, v := c.classify(consumer, e, a); v.mayRun() || e.agent.connected() {
			f(e, v)
		}
	})
}

// eachVerifier calls f for every consumer whose programs this replica counts.
func (c *classifier) eachVerifier(now time.Time, f func(consumer uint64, e *entry, v verdict)) {
	a := newTarget(c.phase.goal, c.config, now)
	a.skips = false
	c.eachClassified(a, func(consumer uint64, e *entry, v verdict) {
		if v.mayRun() && c.verifiesHere(consumer, e, v) {
			f(consumer, e, v)
		}
	})
}
