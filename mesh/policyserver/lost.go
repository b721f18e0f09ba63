package policyserver

import (
	"fmt"
	"maps"
	"slices"

	"github.com/chancery-project/chancery/internal/notify"
)

// This file keeps a cluster that cannot be read at startup from delaying the policies of the others. Their workloads
// inherit its restrictions, so they need all its objects. A source is complete if the intake has had all its objects at
// some time, in this run or in the one that stored them.

// ready marks a source as synced.
func (in *Intake) ready(source string) {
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

// Needed returns why the server cannot give other clusters their policies without a cluster, or nil. d may be nil.
func (d *Controller) Needed(name string) error {
	if d == nil || !d.views.Inherits() || !slices.Contains(d.views.Clusters(), name) {
		return nil
	}
	complete := d.intake.completeSources()
	hasPolicies := slices.ContainsFunc(d.settings.clusters, func(c cluster) bool { return c.name == name })
	policiesRead := !hasPolicies || slices.Contains(complete, sourceOf(name))
	namespacesRead := d.env.Linkerd == nil || slices.Contains(complete, namespacesOf(name))
	if policiesRead && namespacesRead {
		return nil
	}
	return fmt.Errorf("other clusters inherit the restrictions of cluster %s, and this replica has never read them; "+
		"set policy.isolateClusters to go on without them", name)
}

// unserved names the clusters whose agents get no policies, if those of others do.
func (d *Controller) unserved() (all []string) {
	for _, name := range d.views.Clusters() {
		if !d.serves(name) && !d.unread() {
			all = append(all, "the agents of cluster "+name+" get no policies from this replica")
		}
	}
	return all
}
