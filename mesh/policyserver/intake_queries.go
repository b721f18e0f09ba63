package policyserver

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/mesh/policyserver/watch"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/linkerd"
)

// This file has the methods that read an Intake's objects.

// Version returns a number that increases with each change.
func (in *Intake) Version() uint64 {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.version
}

// hasReferences reports whether any object is of a kind that refers to others.
func (in *Intake) hasReferences() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, objects := range in.objects {
		for _, k := range objects {
			if k.latest.Spec != nil {
				return true
			}
		}
	}
	return false
}

// required returns the authentications that each of Linkerd's policies requires.
func (in *Intake) required() map[policy.Ref][]policy.Ref {
	in.mu.Lock()
	defer in.mu.Unlock()
	all := map[policy.Ref][]policy.Ref{}
	for _, objects := range in.objects {
		for ref, k := range objects {
			if a, ok := k.latest.Spec.(*linkerd.Authorization); ok {
				all[ref] = append(all[ref], a.Required...)
			}
		}
	}
	return all
}

// Counted returns the number of objects, and the invalid ones sorted by name.
func (in *Intake) Counted() (n int, invalid []watch.Read) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, objects := range in.objects {
		n += len(objects)
		for _, k := range objects {
			if len(k.latest.Errors) > 0 {
				invalid = append(invalid, k.latest)
			}
		}
	}
	slices.SortFunc(invalid, func(a, b watch.Read) int { return cmp.Compare(a.Ref.String(), b.Ref.String()) })
	return n, invalid
}

// Raw returns the JSON of each object's version in effect, sorted by name.
func (in *Intake) Raw() (all [][]byte) { return in.raw(func(string) bool { return true }) }

// raw returns the JSON of the objects in effect in the selected sources, sorted by source and name.
func (in *Intake) raw(selected func(source string) bool) (all [][]byte) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, source := range slices.Sorted(maps.Keys(in.objects)) {
		if !selected(source) {
			continue
		}
		type named struct {
			name string
			raw  []byte
		}
		objects := make([]named, 0, len(in.objects[source]))
		for ref, o := range in.objects[source] {
			objects = append(objects, named{ref.String(), o.inEffect.json})
		}
		slices.SortFunc(objects, func(a, b named) int { return cmp.Compare(a.name, b.name) })
		for _, o := range objects {
			all = append(all, o.raw)
		}
	}
	return all
}

// Objects returns the latest version of each object.
func (in *Intake) Objects() (all []policy.Object) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, objects := range in.objects {
		for _, k := range objects {
			all = append(all, k.latest.Object)
		}
	}
	slices.SortFunc(all, func(a, b policy.Object) int { return cmp.Compare(a.Ref.String(), b.Ref.String()) })
	return all
}

type sourceVersion struct {
	source string
	raw    []byte
}

// versions returns each cluster's version of each object, sorted by source.
func (in *Intake) versions() map[policy.Ref][]sourceVersion {
	in.mu.Lock()
	defer in.mu.Unlock()
	all := map[policy.Ref][]sourceVersion{}
	for _, source := range slices.Sorted(maps.Keys(in.objects)) {
		for ref, k := range in.objects[source] {
			if source != sourceFiles {
				all[ref] = append(all[ref], sourceVersion{source, k.inEffect.json})
			}
		}
	}
	return all
}

// locate returns the source from which a cluster's workloads have an object, or "" if only another cluster has it. It
// also reports whether the object selects particular workloads.
func (in *Intake) locate(cluster string, ref policy.Ref) (source string, selects bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, source := range []string{sourceOf(cluster), sourceFiles} {
		if k := in.objects[source][ref]; k != nil {
			return source, len(k.latest.Target.Labels)+len(k.latest.Target.Refs) > 0 || ref.Group != ""
		}
	}
	return "", false
}

// forServices returns the Services that each object restricts by targetRefs.
func (in *Intake) forServices() map[policy.Ref][]string {
	in.mu.Lock()
	defer in.mu.Unlock()
	all := map[policy.Ref][]string{}
	for _, objects := range in.objects {
		for ref, k := range objects {
			a := k.latest.Authorization
			advisory := a != nil && (a.DryRun || a.Action == policy.Audit)
			for _, r := range k.latest.Target.Refs {
				if r.Kind == "Service" && r.Name != "" && !advisory {
					all[ref] = append(all[ref], r.Name)
				}
			}
		}
	}
	return all
}

// describe returns whether an object has NoFallback and, for a route, its references to Servers.
func (in *Intake) describe(source string, ref policy.Ref) (noFallback bool, parents []watch.Parent) {
	in.mu.Lock()
	defer in.mu.Unlock()
	k := in.objects[source][ref]
	if k == nil {
		return false, nil
	}
	route, ok := k.latest.Spec.(*linkerd.Route)
	if !ok {
		return k.latest.NoFallback, nil
	}
	for _, p := range route.Parents {
		parent := watch.Parent{Index: p.Index}
		server := serverKind
		server.Namespace = ref.Namespace
		server.Name = p.Server
		if !in.has(source, server) {
			parent.Unmatched = server.String() + " does not exist"
		}
		parents = append(parents, parent)
	}
	for _, w := range k.latest.Warnings { // the parser ignored these references
		var i int
		if _, err := fmt.Sscanf(w.Field, "spec.parentRefs[%d]", &i); err == nil &&
			!slices.ContainsFunc(parents, func(p watch.Parent) bool { return p.Index == i }) {
			parents = append(parents, watch.Parent{Index: i, Unmatched: w.String()})
		}
	}
	return false, parents
}

// has reports whether an object exists in a source that the objects of the source from can refer to. An object that its
// quota refused counts too. The caller holds mu.
func (in *Intake) has(from string, ref policy.Ref) bool {
	for source, objects := range in.objects {
		visible := source == from || source == sourceFiles || !in.attacher.Isolated()
		if visible && (objects[ref] != nil || in.quotas.isRefused(source, ref)) {
			return true
		}
	}
	return false
}

// good returns the last valid version of each object that can fall back to one, or that other clusters may inherit.
func (in *Intake) good() []goodObject {
	in.mu.Lock()
	defer in.mu.Unlock()
	all := []goodObject{}
	for _, from := range slices.Sorted(maps.Keys(in.objects)) {
		objects := in.objects[from]
		for _, ref := range slices.SortedFunc(maps.Keys(objects),
			func(a, b policy.Ref) int { return strings.Compare(a.String(), b.String()) }) {
			if k := objects[ref]; k.inEffect.valid && (!k.latest.NoFallback || in.attacher.Inherits()) {
				all = append(all, goodObject{from, k.latest.Source, k.inEffect.json, ref.Namespace})
			}
		}
	}
	return all
}
