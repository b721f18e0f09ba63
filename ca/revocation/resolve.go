package revocation

import (
	"context"
	"time"
	"unique"
)

// Certificate is a certificate that matches a revocation.
type Certificate struct {
	Serial        string // hex
	SPIFFEID      string // empty, like Cluster, Node and Issuer, for a serial that is in no log
	Cluster, Node string
	Issuer        string // ID of its issuer; empty: not known
	NotAfter      time.Time
	Revocation    int // index of the first matching predicate

	issued int64 // Unix nanoseconds; 0 unless it is from this replica's log
}

// interned returns a copy whose repeating strings share memory, since hundreds of thousands of certificates may be
// kept.
func (c Certificate) interned() Certificate {
	for _, s := range []*string{&c.SPIFFEID, &c.Cluster, &c.Node, &c.Issuer} {
		*s = unique.Make(*s).Value()
	}
	return c
}

// gone reports whether a certificate has expired even by a slow clock.
func (c *Certificate) gone(now time.Time) bool { return now.After(c.NotAfter.Add(expiryGrace)) }

// coverage is how far this replica's log has been searched. Manager.found has every match of the first `revocations`
// revocations among the first `entries` entries of the log. Revocations and entries are only appended, and
// Manager.forget starts over after any other change.
type coverage struct {
	revocations int
	entries     int64
	current     bool // no revocation has been added since
}

// resolve brings found up to date. It searches only what is not covered yet:
//
//	                  covered entries   new entries
//	old revocations   -                 step 3
//	new revocations   step 1            step 3
//
// Step 2 searches the logs that a recovery has closed. Steps 1 and 2 also run when there are new ancestors, which are
// revoked certificates whose renewals must be found. Caller holds mu.
func (m *Manager) resolve(ctx context.Context) error {
	m.recordPositions()
	defer m.savePositions()
	err := m.resolveOnce(ctx)
	if err == nil && m.newAncestors { // one step may have found the ancestors of what another step has passed
		err = m.resolveOnce(ctx)
	}
	return err
}

// resolveOnce searches what is not covered, adds the matches to found, and advances covered. Caller holds mu.
func (m *Manager) resolveOnce(ctx context.Context) error {
	if m.covered.current && !m.newAncestors && !m.hasNewEntries() {
		return nil
	}
	kept := 0
	end, err := m.searchUncovered(ctx, func(c Certificate) {
		if m.found[c.Serial] == c {
			return
		}
		m.found[c.Serial] = c.interned()
		m.bound()
		kept++
	})
	m.newAncestors = m.newAncestors && err != nil
	changed := kept > 0 || !m.covered.current
	if changed {
		m.dirty = true
		m.own.shared = nil
		m.all = nil
		m.storeSet(err == nil || m.covered.current)
	}
	if err == nil {
		m.covered = coverage{revocations: len(m.predicates.All), entries: end, current: true}
	} else if changed && len(m.dropped) > 0 { // another attempt would count them twice
		m.forget()
	}
	return err
}

// hasNewEntries reports whether the log has grown, and a revocation could match that.
func (m *Manager) hasNewEntries() bool {
	log := m.config.Issuance
	return log != nil && m.predicates.mayMatchFuture() && log.Size() != m.covered.entries
}

// searchUncovered takes the steps of resolve, and returns how many entries they have covered.
func (m *Manager) searchUncovered(ctx context.Context, keep func(Certificate)) (int64, error) {
	all := m.predicates
	covered := m.covered
	since := m.listedSince()
	keepOwn := func(index int64, c Certificate) error {
		if r := &all.All[c.Revocation]; r.Serial == c.Serial && m.positions[r.ID].Entry == nil {
			m.setPosition(r.ID, logPosition{Entry: &index})
		}
		keep(c)
		return nil
	}
	needsSearch := (!covered.current && all.mayMatchFuture()) || m.newAncestors
	if needsSearch { // confirming a revocation covers what this replica issued a moment ago
		_ = m.sequence() // the log reports its own failure, and the entries are found once it recovers
	}
	// Step 1. It keeps only what step 3 will not see, and no earlier search has found.
	if covered.entries > 0 && (covered.revocations < len(all.All) || m.newAncestors) {
		added := NewPredicates(all.lineage, all.All[covered.revocations:])
		keepNew := func(index int64, c Certificate) error {
			if index >= covered.entries || (c.Revocation < covered.revocations && !all.coversRenewals(c.Revocation)) {
				return nil
			}
			return keepOwn(index, c)
		}
		_, err := m.searchOwnLog(ctx, search{
			all: all, wanted: added, since: since, positions: m.positions, each: keepNew,
			ancestors: m.ancestors, renewals: m.newAncestors,
		})
		if err != nil {
			return 0, err
		}
	}
	// Step 2.
	if needsSearch {
		m.searchClosedLogs(ctx, since, keep)
	}
	// Step 3.
	return m.searchOwnLog(ctx, search{
		all: all, wanted: all, from: covered.entries, since: since, positions: m.positions, each: keepOwn,
		ancestors: m.ancestors, renewals: true,
	})
}

// listedSince returns the time of the latest CRLs, which still list what has expired since, or else the present.
func (m *Manager) listedSince() time.Time {
	now := time.Now()
	state := m.stateOf(m.config.Authority.Document())
	if state != nil && state.LastCRL().Content != "" && state.LastCRL().Time.Before(now) {
		return state.LastCRL().Time
	}
	return now
}
