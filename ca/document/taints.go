package document

import (
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
)

// Taints knows which keys of a lineage are compromised, including those that have left the document. It is valid until
// the state changes.
type Taints struct {
	authorities Authorities
	rotation    *Rotation // in progress, or nil
	past        PastRotations
	crossSigned CrossRecords
	parent      *Parent // nil unless this CA follows one
}

// Ever is like Authorities.Tainted, and includes the authorities that a rotation for a compromised key removes or
// removed, and the roots that have cross-signed any of them.
func (t Taints) Ever() map[string]*time.Time {
	all := t.authorities.Tainted()
	for _, r := range t.past.with(t.rotation) {
		for _, key := range r.tainted() {
			if all[key] == nil {
				all[key] = &r.Started
			}
		}
	}
	t.taintSigners(all)
	return all
}

// taintSigners adds to a set of taints each root that has cross-signed a tainted one, directly or through others. A
// root counts as tainted here if an issuer under it is.
func (t Taints) taintSigners(tainted map[string]*time.Time) {
	stolenUnder := func(root string) *time.Time {
		for _, a := range t.authorities {
			if since := tainted[a.TaintKey()]; since != nil && a.RootID() == root {
				return since
			}
		}
		return tainted[string(KindRoot)+root]
	}
	for before := 0; len(tainted) > before; { // repeat until a pass adds nothing
		before = len(tainted)
		for _, c := range slices.Backward(t.crossSigned.All()) {
			signer := string(KindRoot) + c.Signer
			if since := stolenUnder(c.Root); since != nil && tainted[signer] == nil {
				tainted[signer] = since
			}
		}
	}
}

// StolenRoots returns the roots that were ever tainted, here or at the parent, by ID. Each value is when the rotation
// that removed the root ended or, if it is still in progress, when its current phase began. The value is zero if the
// document has no such rotation.
func (t Taints) StolenRoots() map[string]time.Time {
	all := map[string]time.Time{}
	add := func(key string, removed time.Time) {
		if id, isRoot := strings.CutPrefix(key, string(KindRoot)); isRoot && all[id].IsZero() {
			all[id] = removed
		}
	}
	for _, r := range t.past.with(t.rotation) {
		for _, key := range r.tainted() {
			add(key, r.Ended)
		}
	}
	for key := range t.Ever() {
		add(key, time.Time{})
	}
	if t.parent != nil {
		for _, id := range t.parent.Tainted {
			add(string(KindRoot)+id, time.Time{})
		}
	}
	return all
}

// exceeds reports whether t treats an authority as compromised that before did not. That
// includes a preempted successor, which is dropped without a taint of its own.
func (t Taints) exceeds(before Taints) bool {
	known := before.Ever()
	for key := range t.Ever() {
		if known[key] == nil {
			return true
		}
	}
	return false
}

// Over returns the taints that a backup must get when it replaces this state. They are those of t.Ever, and one for
// each of the backup's keys that this state no longer has and that predates a theft which the backup does not know.
// Such a key may have been stored beside the stolen one, and a state does not remember every key that it has given up.
func (t Taints) Over(backup Taints) map[string]*time.Time {
	tainted := t.Ever()
	known := backup.Ever()
	var theft time.Time // the latest taint that the backup lacks
	for key, since := range tainted {
		if known[key] == nil {
			theft = clock.Later(theft, since.Truncate(time.Second))
		}
	}
	for _, a := range backup.authorities {
		key := a.TaintKey()
		if a.Created.Before(theft) && a.HasKey() && tainted[key] == nil && t.authorities.Get(a.Kind, a.ID) == nil {
			tainted[key] = &theft
		}
	}
	return tainted
}
