package document

import (
	"strings"
	"time"
)

// The reasons of RFC 5280 section 5.3.1 that decide whether connections close.
const reasonKeyCompromise, reasonSuperseded = 1, 4

// Closes reports whether proxies close the open connections of the revocation's certificates. They do for an identity
// or a node, for a serial unless it was merely superseded, and for a revocation by time only after a key compromise.
func (r *Revocation) Closes() bool {
	switch {
	case r.Serial != "":
		return r.Reason != reasonSuperseded
	case r.SPIFFEID != "" || r.Node != "":
		return true
	}
	return r.Reason == reasonKeyCompromise
}

// StolenRoots returns the roots that were ever tainted, here or at the parent, by ID. Each value is when the rotation
// that removed the root ended or, if it is still in progress, when its current phase began. The value is zero if the
// document has no such rotation.
func (s *DomainState) StolenRoots() map[string]time.Time {
	all := map[string]time.Time{}
	add := func(key string, removed time.Time) {
		if id, isRoot := strings.CutPrefix(key, string(KindRoot)); isRoot && all[id].IsZero() {
			all[id] = removed
		}
	}
	for _, r := range s.rotations() {
		for _, key := range r.tainted() {
			add(key, r.Ended)
		}
	}
	for key := range s.EverTainted() {
		add(key, time.Time{})
	}
	if s.Parent != nil {
		for _, id := range s.Parent.Tainted {
			add(string(KindRoot)+id, time.Time{})
		}
	}
	return all
}
