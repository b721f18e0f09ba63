package revocation

import (
	"context"
	"fmt"
	"maps"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// loadedDocument is what the search and the CRLs depend on in the last version of the document that was loaded.
type loadedDocument struct {
	version    uint64 // 0 before the first
	predicates *Predicates
	issuers    issuerSet
}

// collector gathers the revoked certificates from this replica's log and from the other replicas' records. It keeps its
// parts consistent: when one changes, it discards what was derived from it, and publishes a new Set.
type collector struct {
	config    *Config
	loaded    *loadedDocument
	matches   *ownMatches
	record    *ownRecord
	peers     *peerRecords
	ancestry  *ancestry
	positions *positionNotes

	set    atomic.Pointer[Set]    // may be read and replaced without the Manager's lock
	dirty  bool                   // an input of the CRLs changed
	all    map[string]Certificate // the cached result of union; nil to rebuild
	unions uint64                 // counts how often all was built
	logs   string                 // the document's logs, as far as all depends on them
	listed uint64                 // version of the document whose replicas the status records know
}

func newCollector(c *Config, limits *crlLimits, searcher *searcher) *collector {
	k := &collector{
		config: c, loaded: new(loadedDocument), peers: &peerRecords{config: c}, ancestry: new(ancestry),
		positions: &positionNotes{config: c},
	}
	k.matches = &ownMatches{
		config: c, limits: limits, loaded: k.loaded, searcher: searcher, positions: k.positions, ancestry: k.ancestry,
		peers: k.peers, found: map[string]Certificate{},
	}
	k.record = &ownRecord{config: c, limits: limits, loaded: k.loaded, matches: k.matches, peers: k.peers}
	return k
}

// loadDocument loads a new version of the document, and discards the search results and caches that it invalidates.
func (k *collector) loadDocument(doc *document.Document) {
	if k.loaded.version == doc.Version {
		return
	}
	// Issuers and replicas may have changed.
	k.loaded.version = doc.Version
	k.dirty = true
	k.record.demands = nil
	logs := ""
	for _, l := range k.peers.others(doc) {
		logs += fmt.Sprintln(l.ID, l.Replica)
	}
	if logs != k.logs {
		k.logs = logs
		k.all = nil
	}
	// CRLs that are dated before the last pruning list certificates that found no longer has.
	if state := k.config.stateOf(doc); state != nil && state.LastCRL().Time.Before(k.matches.pruned) {
		k.forget()
	}
	before := k.loaded.issuers
	k.loaded.issuers = issuersOf(doc.Of(k.config.Domain), doc.Imported)
	if !k.loaded.issuers.equal(&before) {
		k.forget()
	}
	all := doc.Revocations(k.config.Domain)
	names := doc.Names(k.config.Domain)
	old := k.loaded.predicates
	// extends is set if revocations were only appended.
	extends := old != nil && old.Of(names) && len(all) >= len(old.All) && sameRevocations(all[:len(old.All)], old.All)
	if extends && len(all) == len(old.All) {
		return
	}
	// What was found stays valid, so a large revocation is not searched again for each later one. But a new revocation
	// can take over certificates from one by node or time, and those in dropped cannot be told apart.
	for h := range k.matches.dropped {
		extends = extends && old.All[h.revocation].SPIFFEID != ""
	}
	k.loaded.predicates = NewPredicates(names, all)
	k.matches.covered.current = false
	if !extends || !old.mayMatchFuture() {
		k.forget()
	}
	k.storeSet(false)
}

// loadStatus loads the status records of other replicas.
func (k *collector) loadStatus() {
	if b := k.config.StatusRecords; b != nil && k.peers.load(b) {
		k.all = nil
		k.record.demands = nil
		k.dirty = true
		k.storeSet(k.matches.covered.current)
	}
}

// resolve brings the matches up to date. It searches only what is not covered yet:
//
//	                  covered entries   new entries
//	old revocations   -                 step 3
//	new revocations   step 1            step 3
//
// Step 2 searches the logs that a recovery has closed. Steps 1 and 2 also run when there are new ancestors, which are
// revoked certificates whose renewals must be found.
func (k *collector) resolve(ctx context.Context) error {
	k.positions.record(k.loaded.predicates)
	defer k.positions.save(k.loaded.predicates)
	err := k.resolveOnce(ctx)
	if err == nil && k.ancestry.grown { // one step may have found the ancestors of what another step has passed
		err = k.resolveOnce(ctx)
	}
	return err
}

// resolveOnce searches what is not covered, adds the matches, and advances the coverage.
func (k *collector) resolveOnce(ctx context.Context) error {
	if k.matches.covered.current && !k.ancestry.grown && !k.matches.hasNewEntries() {
		return nil
	}
	kept := 0
	end, err := k.matches.searchUncovered(ctx, func(c Certificate) {
		if k.matches.add(c) {
			kept++
		}
	})
	k.ancestry.grown = k.ancestry.grown && err != nil
	changed := kept > 0 || !k.matches.covered.current
	if changed {
		k.dirty = true
		k.record.shared = nil
		k.all = nil
		k.storeSet(err == nil || k.matches.covered.current)
	}
	if err == nil {
		k.matches.covered = coverage{revocations: len(k.loaded.predicates.All), entries: end, current: true}
	} else if changed && len(k.matches.dropped) > 0 { // another attempt would count them twice
		k.forget()
	}
	return err
}

// refill lets certificates that did not fit use the room that has become free since.
func (k *collector) refill(now time.Time) {
	if k.record.review(now) && k.matches.hasRoomForDropped(now) {
		k.forget()
	}
}

// prune forgets the certificates that have left the CRLs of a time.
func (k *collector) prune(at time.Time) {
	if k.matches.prune(at) {
		k.record.shared = nil
		k.all = nil
	}
}

// forget discards all search results, so that the log is searched again from the start.
func (k *collector) forget() {
	k.matches.reset()
	k.record.unshared = nil
	k.record.shared = nil
	k.all = nil
}

// storeSet publishes a new Set. resolved says that this replica's log has been searched for all revocations.
func (k *collector) storeSet(resolved bool) {
	k.ancestry.update(k.loaded.predicates, k.renewals())
	behind := k.peers.behind(len(k.matches.dropped) == 0)
	s := &Set{version: k.loaded.version, serials: map[string]bool{}, behind: behind, ancestors: k.ancestry.ancestors}
	s.use(k.loaded.predicates)
	s.complete = s.complete || resolved
	for serial := range k.matches.found {
		s.serials[serial] = true
	}
	for i := range k.peers.records {
		for _, r := range k.peers.records[i].Revoked {
			s.serials[r.Serial] = true
		}
	}
	if old := k.set.Load(); !s.complete && old != nil { // keep known serials until the search completes
		maps.Copy(s.serials, old.serials)
	}
	k.set.Store(s)
}

// publishStatus puts the search results into this replica's status record.
func (k *collector) publishStatus(doc *document.Document) {
	b := k.config.StatusRecords
	if b == nil {
		return
	}
	shared := k.sharedRevoked(doc)
	b.Own(func(n *statusrecord.Record) {
		n.LogID = k.config.Authority.LogID()
		n.Share(*shared)
		if k.matches.covered.current {
			n.Resolved = doc.Version
		}
		if k.config.Issuance != nil {
			n.Checkpoint = k.config.Issuance.Checkpoint()
		}
	})
	if k.listed != doc.Version {
		k.listed = doc.Version
		names := map[string]bool{}
		for _, l := range doc.Logs {
			names[l.Replica] = true
			names[statusrecord.HeirName(l.Replica, l.ID)] = true
		}
		b.Keep(func(note string) bool { return names[note] })
	}
}

// sharedRevoked returns the certificates for this replica's status record. It requires status records.
func (k *collector) sharedRevoked(doc *document.Document) *statusrecord.Shared {
	shared, rebuilt := k.record.share(doc)
	if rebuilt {
		k.all = nil
		k.dirty = true
	}
	return shared
}
