package attach

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
)

// maxExamples is how many workloads a status names.
const maxExamples = 5

// atOnce is how many objects are processed before the lock is released. Statuses for 10,000 take a quarter of a second.
const atOnce = 100

// Statuses returns each object's status, sorted by name, counting the subscribed workloads and the given ones.
func (a *Attacher) Statuses(known []policy.Workload) []policy.Status {
	a.mu.Lock()
	if len(a.entries) == 0 {
		known = nil
	}
	all := a.workloads(known)
	entries := a.sorted()
	reviewed := a.review(all)
	a.mu.Unlock()
	out := make([]policy.Status, 0, len(entries))
	selections := map[string]selection{}
	for some := range slices.Chunk(entries, atOnce) {
		a.mu.Lock()
		for _, e := range some {
			if len(e.by) > 0 { // it may be gone by now
				out = append(out, a.status(e, all, reviewed, selections))
			}
		}
		a.mu.Unlock()
	}
	return out
}

// Status returns one object's status, or false if it does not exist.
func (a *Attacher) Status(ref policy.Ref, known []policy.Workload) (policy.Status, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	e := a.entries[ref]
	if e == nil {
		return policy.Status{}, false
	}
	all := a.workloads(known)
	return a.status(e, all, a.review(all), map[string]selection{}), true
}

// workloads indexes the subscribed and the given workloads. One that is both counts as subscribed.
func (a *Attacher) workloads(known []policy.Workload) *workloadIndex {
	if len(known) == 0 {
		return a.index
	}
	all := newWorkloadIndex()
	seen := make(map[string]bool)
	for _, n := range a.followed {
		all.add(n)
		for _, name := range n.names() {
			seen[n.named(name).String()] = true
		}
	}
	for _, w := range known {
		if !seen[w.String()] {
			seen[w.String()] = true
			all.add(&node{workload: w})
		}
	}
	return all
}

func (a *Attacher) sorted() []*entry {
	return slices.SortedFunc(maps.Values(a.entries), func(x, y *entry) int { return compareRefs(x.ref, y.ref) })
}

// selection is the workloads that an object attaches to.
type selection struct {
	count    int
	examples []string
}

// selectionOf finds an object's workloads. known caches the results, so that objects with the same target, such as all
// namespace-wide ones, share one search.
func (a *Attacher) selectionOf(o *policy.Object, all *workloadIndex, known map[string]selection) selection {
	key := fmt.Sprintf("%q %q %q %q %t", o.Ref.Namespace, o.Ref.Kind, o.Target.Labels, o.Target.Refs, ambiguous(o))
	if s, ok := known[key]; ok {
		return s
	}
	var names []string
	for n := range all.attached(o, a.mesh.RootNamespace) {
		for _, name := range n.names() {
			names = append(names, n.named(name).String())
		}
	}
	slices.Sort(names)
	known[key] = selection{len(names), slices.Clone(names[:min(len(names), maxExamples)])}
	return known[key]
}

// status returns an object's status with respect to the workloads in all. reviewed has the resolver's statuses, and
// selections is the cache of selectionOf. The caller holds mu.
func (a *Attacher) status(
	e *entry, all *workloadIndex, reviewed map[policy.Ref]*policy.Status, selections map[string]selection,
) policy.Status {
	v := e.by[e.source()]
	s := policy.Status{Ref: e.ref, Source: v.newest.Source, Accepted: len(v.newest.Errors) == 0,
		Errors: v.newest.Errors, Warnings: slices.Clone(v.newest.Warnings)}
	s.LastGood = !s.Accepted && v.good != nil
	s.Ignored = !s.Accepted && !s.LastGood && v.newest.Advisory
	if a.limits != nil {
		if why := a.limits.warning(e.ref.Namespace); why != "" {
			s.Warnings = append(s.Warnings, policy.Problem{Message: why})
		}
	}
	if e.now.resolved() {
		if r := reviewed[e.ref]; r != nil {
			s.Attached = r.Attached
			s.Examples = r.Examples
			s.Unresolved = r.Unresolved
			s.Warnings = append(s.Warnings, r.Warnings...)
		}
		s.Warnings = append(s.Warnings, e.overridden()...)
		return s
	}
	selected := a.selectionOf(e.now.object, all, selections)
	s.Attached = selected.count
	s.Examples = slices.Clone(selected.examples)
	s.Warnings = append(s.Warnings, a.warnings(e, s.Attached, all)...)
	return s
}

// warnings reports where an object does less than it appears to.
func (a *Attacher) warnings(e *entry, attached int, all *workloadIndex) (out []policy.Problem) {
	warn := func(field, format string, args ...any) {
		out = append(out, policy.Problem{Field: field, Message: fmt.Sprintf(format, args...)})
	}
	root := e.ref.Namespace == a.mesh.RootNamespace
	o := e.now.object
	switch {
	case ignored(o, root):
		warn("spec.selector",
			"ignored: a %s in the root namespace %s cannot have a selector; move it to the workloads' namespace",
			peerKind, a.mesh.RootNamespace)
	case attached == 0:
		warn("", "attached to nothing: it selects no known workload")
	}
	out = append(out, e.overridden()...)
	if p := e.now.peer; p != nil && !ignored(o, root) {
		if len(p.Ports) > 0 && len(p.Target.Labels) == 0 {
			warn("spec.portLevelMtls", "ignored: ports apply only in a %s with a selector", peerKind)
		}
		a.shadowed(p, all, attached, warn)
	}
	if x := e.now.auth; x != nil && x.Action != policy.Allow {
		out = append(out, policy.Inexpressible(forAnyPort(x), policy.TCP)...)
	}
	return out
}

// forAnyPort returns a policy with only the rules that list no ports, at their own indexes. Listing the HTTP ports is
// the remedy for a rule that would close a TCP port.
func forAnyPort(a *policy.Authorization) *policy.Authorization {
	lists := func(m policy.Match) bool { return m.Field == policy.FieldPort && len(m.Values) > 0 }
	anyPort := func(c policy.Clause) bool { return !slices.ContainsFunc(c, lists) }
	rest := *a
	rest.Rules = make([]policy.Rule, len(a.Rules))
	for i, r := range a.Rules {
		if anyPort(r.When) && (len(r.To) == 0 || slices.ContainsFunc(r.To, anyPort)) {
			rest.Rules[i] = r
		}
	}
	return &rest
}

// overridden warns about an object that several sources have.
func (e *entry) overridden() []policy.Problem {
	if len(e.by) < 2 {
		return nil
	}
	names := slices.Sorted(maps.Keys(e.by))
	return []policy.Problem{{Field: "metadata.name", Message: fmt.Sprintf(
		"several sources have an object with this name; using the one from %s, not the one from %s",
		names[0], strings.Join(names[1:], ", "))}}
}

// shadowed warns about a PeerAuthentication that an older one overrides.
func (a *Attacher) shadowed(
	p *policy.PeerAuthentication, all *workloadIndex, attached int, warn func(string, string, ...any),
) {
	if older := a.elder(p); older != nil {
		warn("", "ignored: %s is older, and only the oldest policy of a namespace or of the mesh applies", older)
		return
	}
	if a.scopeOf(p) != ofWorkload {
		return
	}
	var by *policy.Ref
	n := 0
	for w := range all.attached(&policy.Object{Ref: p.Ref, Target: p.Target}, a.mesh.RootNamespace) {
		if x := a.oldest(a.peersOf(w))[ofWorkload]; x != nil && x.Ref != p.Ref {
			by = &x.Ref
			n += len(w.names())
		}
	}
	if n > 0 {
		warn("spec.selector", "ignored for %d of %s, which an older %s selects, such as %s",
			n, text.Count(attached, "workload"), peerKind, by)
	}
}

// elder returns the older object that overrides a mesh-wide or namespace-wide PeerAuthentication, or nil.
func (a *Attacher) elder(p *policy.PeerAuthentication) *policy.Ref {
	if a.scopeOf(p) == ofWorkload {
		return nil
	}
	var peers []*policy.PeerAuthentication
	for e := range a.objectIndex[scope(p.Ref, a.mesh.RootNamespace)] {
		if e.now.peer != nil {
			peers = append(peers, e.now.peer)
		}
	}
	slices.SortFunc(peers, func(x, y *policy.PeerAuthentication) int { return compareRefs(x.Ref, y.Ref) })
	if x := a.oldest(peers)[a.scopeOf(p)]; x != nil && x.Ref != p.Ref {
		return &x.Ref
	}
	return nil
}

// peersOf returns a workload's PeerAuthentications, whether or not it is subscribed.
func (a *Attacher) peersOf(n *node) (out []*policy.PeerAuthentication) {
	if n.whole != nil {
		return n.peers
	}
	for _, e := range a.objectIndex.candidates(&n.workload) {
		if e.now.peer != nil && attaches(e.now.object, &n.workload, a.mesh.RootNamespace) {
			out = append(out, e.now.peer)
		}
	}
	return out
}
