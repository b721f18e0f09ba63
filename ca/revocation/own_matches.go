package revocation

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/issuelog"
)

// ownMatches holds the revoked certificates that this replica has found in its own log, and knows how far it has
// searched.
type ownMatches struct {
	config    *Config
	limits    *crlLimits
	loaded    *loadedDocument
	searcher  *searcher
	positions *positionNotes
	ancestry  *ancestry
	peers     *peerRecords

	found   map[string]Certificate // by serial
	dropped gaps                   // further matches; see bound
	covered coverage
	pruned  time.Time // certificates that had left the CRLs by then were dropped from found
}

// coverage is how far this replica's log has been searched. ownMatches.found has every match of the first `revocations`
// revocations among the first `entries` entries of the log. Revocations and entries are only appended, and
// collector.forget starts over after any other change.
type coverage struct {
	revocations int
	entries     int64
	current     bool // no revocation has been added since
}

// hasNewEntries reports whether the log has grown, and a revocation could match that.
func (o *ownMatches) hasNewEntries() bool {
	log := o.config.Issuance
	return log != nil && o.loaded.predicates.mayMatchFuture() && log.Size() != o.covered.entries
}

// searchUncovered takes the steps of collector.resolve, and returns how many entries they have covered.
func (o *ownMatches) searchUncovered(ctx context.Context, keep func(Certificate)) (int64, error) {
	all := o.loaded.predicates
	covered := o.covered
	since := o.listedSince()
	keepOwn := func(index int64, c Certificate) error {
		if r := &all.All[c.Revocation]; r.Serial == c.Serial && o.positions.byID[r.ID].Entry == nil {
			o.positions.set(r.ID, logPosition{Entry: &index})
		}
		keep(c)
		return nil
	}
	needsSearch := (!covered.current && all.mayMatchFuture()) || o.ancestry.grown
	if needsSearch { // confirming a revocation covers what this replica issued a moment ago
		_ = o.searcher.sequence() // the log reports its own failure, and the entries are found once it recovers
	}
	// Step 1. It keeps only what step 3 will not see, and no earlier search has found.
	if covered.entries > 0 && (covered.revocations < len(all.All) || o.ancestry.grown) {
		added := NewPredicates(all.lineage, all.All[covered.revocations:])
		keepNew := func(index int64, c Certificate) error {
			if index >= covered.entries || (c.Revocation < covered.revocations && !all.coversRenewals(c.Revocation)) {
				return nil
			}
			return keepOwn(index, c)
		}
		_, err := o.searcher.searchOwnLog(ctx, search{
			all: all, wanted: added, since: since, positions: o.positions.byID, each: keepNew,
			ancestors: o.ancestry.ancestors, renewals: o.ancestry.grown,
		})
		if err != nil {
			return 0, err
		}
	}
	// Step 2.
	if needsSearch {
		o.searchClosedLogs(ctx, since, keep)
	}
	// Step 3.
	return o.searcher.searchOwnLog(ctx, search{
		all: all, wanted: all, from: covered.entries, since: since, positions: o.positions.byID, each: keepOwn,
		ancestors: o.ancestry.ancestors, renewals: true,
	})
}

// listedSince returns the time of the latest CRLs, which still list what has expired since, or else the present.
func (o *ownMatches) listedSince() time.Time {
	now := time.Now()
	state := o.config.stateOf(o.config.Authority.Document())
	if state != nil && state.LastCRL().Content != "" && state.LastCRL().Time.Before(now) {
		return state.LastCRL().Time
	}
	return now
}

// searchClosedLogs calls each for the revoked certificates in the logs that this server set aside after a recovery, as
// DIR.before-TIME. Those logs still count as missing, because a thief may have continued a copy.
func (o *ownMatches) searchClosedLogs(ctx context.Context, since time.Time, each func(Certificate)) {
	doc := o.config.Authority.Document()
	if o.config.Issuance == nil || doc.Of(o.config.Domain).Recovered == nil {
		return
	}
	own := filepath.Clean(o.config.Issuance.Dir())
	beside, _ := os.ReadDir(filepath.Dir(own)) // missingLogs reports the logs in any case
	for _, entry := range beside {
		if !strings.HasPrefix(entry.Name(), filepath.Base(own)+".before-") {
			continue
		}
		dir := filepath.Join(filepath.Dir(own), entry.Name())
		key, _ := issuelog.PublicKey(dir)
		for _, l := range o.peers.others(doc) {
			if _, valid := o.peers.mayBeValid(doc, l); !valid || key == "" || l.Key != key {
				continue
			}
			found := func(_ int64, c Certificate) error { each(c); return nil }
			s := search{
				all: o.loaded.predicates, wanted: o.loaded.predicates, since: since, each: found,
				ancestors: o.ancestry.ancestors, renewals: true,
			}
			if _, err := o.searcher.searchLog(ctx, dir, key, s); err != nil {
				o.config.Logger.Warn("cannot search a closed issuance log", "dir", dir, "reason", err.Error())
			}
		}
	}
}

// add keeps a certificate, and reports whether it is new.
func (o *ownMatches) add(c Certificate) bool {
	if o.found[c.Serial] == c {
		return false
	}
	o.found[c.Serial] = c.interned()
	o.bound()
	return true
}

// bound keeps found at no more than twice what the CRLs can list, and counts the rest in dropped.
func (o *ownMatches) bound() {
	if len(o.found) <= 2*o.limits.maxFull {
		return
	}
	rest := inFairOrder(slices.Collect(maps.Values(o.found)))[o.limits.maxFull:]
	for i := range rest {
		delete(o.found, rest[i].Serial)
	}
	o.dropped = o.dropped.add(rest)
}

// hasRoomForDropped reports whether a new search could keep valid certificates that bound has dropped.
func (o *ownMatches) hasRoomForDropped(now time.Time) bool {
	if o.dropped.count(now) == 0 {
		return false
	}
	live := 0
	for _, c := range o.found {
		if !c.gone(now) {
			live++
		}
	}
	return live < o.limits.maxFull*9/10
}

// prune forgets certificates that have left the CRLs. It keeps those revoked by serial, which would otherwise count as
// missing from all logs, and their renewals, which may have valid renewals or open connections.
func (o *ownMatches) prune(at time.Time) (changed bool) {
	renewed := o.searcher.renewalsSince(at)
	for serial, c := range o.found {
		_, named := o.loaded.predicates.Serials[serial]
		needed := o.loaded.predicates.coversRenewals(c.Revocation) && c.NotAfter.After(renewed)
		if !named && !needed && c.gone(at) {
			delete(o.found, serial)
			changed = true
		}
	}
	o.pruned = at
	return changed
}

// reset discards all search results.
func (o *ownMatches) reset() {
	o.found = map[string]Certificate{}
	o.dropped = nil
	o.covered = coverage{}
	o.pruned = time.Time{}
}
