package policyserver

import (
	"maps"
	"slices"

	"github.com/chancery-project/chancery/internal/notify"
)

// This file keeps a cluster that cannot be read at startup from delaying the policies of the others. Their workloads
// inherit its restrictions, so they need all its objects. A source is complete if the intake has had all its objects at
// some time, in this run or in the one that stored them.

// markSynced marks a source as synced.
func (in *Intake) markSynced(source string) {
	in.markComplete(source)
	in.attacher.Ready(source)
}

// markComplete records that a source is complete, and has that stored. This matters only if clusters inherit from each
// other.
func (in *Intake) markComplete(source string) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.complete[source] || !in.attacher.Inherits() {
		return
	}
	in.complete[source] = true
	in.version++
	notify.Wake(in.completed)
}

// completeSources returns the sources of which the intake has all objects, as of some time.
func (in *Intake) completeSources() []string {
	in.mu.Lock()
	defer in.mu.Unlock()
	return slices.Sorted(maps.Keys(in.complete))
}

// useStored lets workloads inherit from the stored objects of the clusters that have not synced.
func (in *Intake) useStored() {
	for _, source := range in.completeSources() {
		in.attacher.Lost(source)
	}
}
