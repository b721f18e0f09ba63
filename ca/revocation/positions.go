package revocation

import (
	"errors"
	"io/fs"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
)

// A cutoff is a time, and a clock can be wrong. The order of a log cannot. So each replica notes where a revocation
// falls in its own log, and corrects the two errors that the times would cause:
//
//   - An entry that is dated after the replica learned of the cutoff, although it was already logged, is revoked.
//   - An entry that is logged while the cutoff lies in the future is not revoked.
//
// If the file with these positions is lost, the times decide, and the positions are noted again. For that case, entries
// of the first kind are also revoked by serial; see misdated.go.

// positionsFile is in the log's directory, and signed with its key.
const positionsFile = "revocations"

// logPositions holds the positions of revocations, by their IDs.
type logPositions map[string]logPosition

// logPosition is where a revocation falls in this replica's log.
type logPosition struct {
	Cutoff  time.Time `json:"cutoff,omitzero"`  // the cutoff that the next three fields describe
	Learned time.Time `json:"learned,omitzero"` // when this replica learned of it, by its own clock
	Logged  int64     `json:"logged,omitempty"` // the log's size at that time
	End     *int64    `json:"end,omitempty"`    // its size when the cutoff was first seen to be in the future
	// Entry is the index of the certificate that a revocation by serial names. A search reads it even after its expiry,
	// because a serial that is in no log stays on the CRLs.
	Entry *int64 `json:"entry,omitempty"`
}

// covers reports whether a revocation's cutoff, if it has one, includes the entry with an index and a time.
func (p logPositions) covers(r *document.Revocation, index int64, issued time.Time) bool {
	at := p[r.ID]
	switch {
	case at.Cutoff.IsZero() || !at.Cutoff.Equal(r.Cutoff()):
		return r.Covers(issued)
	case at.End != nil && index >= *at.End:
		return false
	}
	misdated := index < at.Logged && issued.After(at.Learned)
	meansSoFar := r.SPIFFEID != "" || cutsOffNow(*r) // the cutoff was meant to cover everything issued until then
	return r.Covers(issued) || (misdated && meansSoFar)
}

// positionNotes keeps the positions up to date, and saves them in positionsFile.
type positionNotes struct {
	config *Config

	byID    logPositions
	changed bool // since they were saved
}

// load reads the notes of an earlier run.
func (n *positionNotes) load() {
	n.byID = logPositions{}
	log := n.config.Issuance
	if log == nil {
		return
	}
	if err := log.Load(positionsFile, &n.byID); err != nil && !errors.Is(err, fs.ErrNotExist) {
		n.config.Logger.Warn("noting again where the revocations fall in the log", "reason", err.Error())
	}
	for id, at := range n.byID {
		if at.Logged > log.Size() { // a power failure has cost the last entries
			at.Logged = log.Size()
			n.set(id, at)
		}
	}
}

// record notes the cutoffs that are new, and those that have turned out to be in the future.
func (n *positionNotes) record(p *Predicates) {
	log := n.config.Issuance
	if log == nil {
		return
	}
	for r := range slices.Values(p.All) {
		at := n.byID[r.ID]
		if !at.Cutoff.Equal(r.Cutoff()) {
			at = logPosition{Cutoff: r.Cutoff(), Logged: log.Size()}
			at.Learned = time.Now().UTC() // after Size, so that no entry below it is later by a steady clock
			n.set(r.ID, at)
		}
		if at.End == nil && clock.Future(at.Cutoff, time.Now()) {
			at.End = new(log.Size())
			n.set(r.ID, at)
		}
	}
}

func (n *positionNotes) set(id string, at logPosition) {
	n.byID[id] = at
	n.changed = true
}

// save writes the positions if they have changed. After a failure the next call tries again, because a full
// disk must not delay a revocation.
func (n *positionNotes) save(p *Predicates) {
	if n.changed {
		maps.DeleteFunc(n.byID, func(id string, _ logPosition) bool { _, ok := p.ByID[id]; return !ok })
		n.changed = n.config.Issuance.Save(positionsFile, n.byID) != nil
	}
}
