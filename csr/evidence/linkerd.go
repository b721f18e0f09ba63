package evidence

import "github.com/chancery-project/chancery/ca/board"

// WatchRoots sets the function that reports whether the roots of a client with FixedRoots can be read from its pod. If
// so, the restarts gate waits for that pod, and the ledger does not. The function must not block.
func (l *Ledger) WatchRoots(shown func(Client) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rootsVisible = shown
}

// evaluate returns a consumer's verdict: that of judge, adjusted for lockouts, exclusions and crash recovery.
//
// A client with FixedRoots never gets a bundle, so it cannot reach a generation. That blocks only a root rotation, and
// only if nothing else tracks its roots. The caller holds mu and the shard.
func (l *Ledger) evaluate(e *entry, a target) verdict {
	fixed := e.client != nil && e.client.FixedRoots
	trackedElsewhere := func() bool { return l.rootsVisible != nil && l.rootsVisible(*e.client) }
	if fixed && (!l.goal.Live || trackedElsewhere()) {
		a.generation = 0
	}
	v := e.judge(&a, false)
	if e.skipped {
		return verdict{lastExpiry: v.lastExpiry, excluded: true}
	}
	l.prolong(e, &a, &v)
	e.holdForPrograms(&a, &v)
	if v.behind && !v.here {
		v.excluded = l.isExcluded(e)
		reachedBeforeRestart := e.reached != 0 && e.reached == l.since
		if v.excluded || reachedBeforeRestart || l.postdated(e, v, a.now) {
			v.behind = false
		}
	}
	if fixed && a.generation > 0 && v.behind {
		if running, known := l.isRunning(e.client); running || !known {
			v.why = board.NeedsAction + "the roots of this Linkerd proxy cannot be read from its pod; restart it with " +
				"the current roots, then override the gate"
		}
	}
	return v
}

func (l *Ledger) isRunning(c *Client) (running, known bool) {
	if l.running == nil {
		return false, false
	}
	return l.running(*c)
}
