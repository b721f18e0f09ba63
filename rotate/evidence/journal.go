package evidence

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/internal/clock"
)

const (
	journalContext = "chancery consumer journal, format 1\x00"
	maxJournal     = 1 << 30
	newSuffix      = ".new"
	// A line is held in memory until it is authenticated. A stored journal may have all records in one line.
	maxJournalLine = 48 << 20
	recordsPerLine = 1000
	// journalSlack is how far a record reaches beyond its certificate's expiry. A node agent that renews many SVIDs
	// then costs one write in that time.
	journalSlack = 30 * time.Second
	// compactAbove is how much the journal may grow beyond twice its compacted size.
	compactAbove = 1 << 20
	// repairEvery is how often a journal that could not be written is created again.
	repairEvery = time.Minute
)

// journal is the write-ahead log of the consumers that were issued a certificate. Each line is a MAC in hex, a space,
// and a JSON array of records.
type journal struct {
	file    string
	sealer  *keys.Sealer
	logger  *slog.Logger
	entries func(to []journalRecord, shard int) []journalRecord // appends the current consumers, for compaction

	mu       sync.Mutex // guards this group; taken last
	pending  []journalRecord
	sequence uint64   // of the last record
	covered  coverage // the last coverage that was queued
	unlisted uint64   // sequence of the record that last extended covered.Unlisted

	synced atomic.Uint64 // sequence up to which records are on disk
	stale  atomic.Bool   // the file lacks records, and could not be removed

	writing         sync.Mutex // held while the file is written, and guards the rest; taken before a shard's lock
	size, compacted int        // of the file in bytes: now, and after the last compaction
	failed          time.Time  // when a write failed; zero while the file is complete
	compacting      bool
	tail            []journalRecord // flushed while compacting
}

// coverage identifies the server processes whose consumers are all in a set of entries.
type coverage struct {
	// Instances identify processes, as in status records. The entries are complete only if one of these wrote the
	// replica's last record; otherwise another process may have signed since.
	Instances []uint64  `json:",omitempty"`
	Unlisted  time.Time `json:",omitzero"` // last expiry of a certificate whose holder has no entry
}

// journalRecord is a new coverage, a holder, the release of a consumer, or certificates of a consumer.
type journalRecord struct {
	Coverage *coverage         `json:",omitempty"`
	Holder   *delivered.Holder `json:",omitempty"`

	Consumer uint64 `json:",omitempty"`
	Released bool   `json:",omitempty"`

	Given    []savedLeaf `json:",omitempty"`
	Name     string      `json:",omitempty"`
	Pod      uint64      `json:",omitempty"`
	Agent    bool        `json:",omitempty"`
	StandIn  bool        `json:",omitempty"`
	Identity string      `json:",omitempty"`
	Origin   Origin      `json:",omitzero"`
	Client   *Client     `json:",omitempty"`
}

// newJournalRecord returns the record of some certificates of a consumer.
func newJournalRecord(consumer uint64, e *entry, given []leaf) journalRecord {
	return journalRecord{
		Consumer: consumer, Given: saveLeaves(given), Name: e.name, Pod: e.pod, Agent: e.isAgent, Identity: e.agent.identity,
		Origin: e.agent.origin, Client: e.client.caller, StandIn: e.agent.isStandIn,
	}
}

// add queues a record and returns its sequence number. The caller holds mu.
func (j *journal) add(r journalRecord) uint64 {
	j.pending = append(j.pending, r)
	j.sequence++
	return j.sequence
}

// addCertificate returns the sequence number that must be synced before a certificate is delivered. e is nil if the
// ledger has no room for the consumer. The caller holds the consumer's shard.
func (j *journal) addCertificate(consumer uint64, e *entry, x Leaf) uint64 {
	if e == nil {
		return j.addUnlisted(x.NotAfter)
	}
	if e.journaled.issuer != x.key() || int64(e.journaled.until) < x.NotAfter.Unix() {
		e.journaled = leaf{x.key(), uint32(x.NotAfter.Add(journalSlack).Unix()), time.Now().UnixMilli()}
		j.mu.Lock()
		defer j.mu.Unlock()
		e.sequence = j.add(newJournalRecord(consumer, e, []leaf{e.journaled}))
	}
	return e.sequence
}

// addUnlisted records the expiry of a certificate whose consumer has no entry. It returns the sequence number that must
// be synced before the certificate is delivered.
func (j *journal) addUnlisted(notAfter time.Time) uint64 {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.covered.Unlisted.Before(notAfter) {
		j.covered.Unlisted = notAfter.Add(journalSlack)
		j.unlisted = j.add(journalRecord{Coverage: new(j.covered)})
	}
	return j.unlisted
}

// addRelease queues the release of a consumer. If a crash loses it, the consumer counts until its certificates expire.
func (j *journal) addRelease(consumer uint64) {
	j.queue(journalRecord{Consumer: consumer, Released: true})
}

// addHolder queues the last known state of an agent's workloads.
func (j *journal) addHolder(h *delivered.Holder) { j.queue(journalRecord{Holder: h}) }

// queue adds a record that no caller waits for.
func (j *journal) queue(r journalRecord) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.add(r)
}

// cover records for which processes the journal is complete.
func (j *journal) cover(c coverage) {
	j.mu.Lock()
	c.Unlisted = clock.Later(c.Unlisted, j.covered.Unlisted)
	j.covered = c
	j.unlisted = j.add(journalRecord{Coverage: &c})
	sequence := j.unlisted
	j.mu.Unlock()
	j.sync(sequence)
}

// sync returns once the records up to a sequence number are on disk, in one write with those of concurrent callers. A
// failure does not stop issuance: the journal is removed, so that the next process waits for unknown consumers. sync
// returns false if that failed too.
func (j *journal) sync(sequence uint64) bool {
	if j.synced.Load() < sequence {
		j.writing.Lock()
		defer j.writing.Unlock()
		if j.synced.Load() < sequence {
			j.flush()
		}
	}
	return !j.stale.Load()
}

// flush appends the pending records. The caller holds writing.
func (j *journal) flush() {
	j.mu.Lock()
	records := j.pending
	sequence := j.sequence
	j.pending = nil
	j.mu.Unlock()
	if j.compacting {
		j.tail = append(j.tail, records...)
	}
	if len(records) > 0 && j.failed.IsZero() {
		j.recordResult(j.append(records))
	}
	j.synced.Store(sequence)
}
