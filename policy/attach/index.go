package attach

import (
	"iter"
	"maps"
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/policy"
)

// This file has two indexes with the same keys: workloadIndex finds the workloads that an object may select, and
// objectIndex finds the objects that may select a workload. A workload is filed under every key that fits it, and an
// object under one.

// node is a workload, or several that differ only in their name.
type node struct {
	key      string // from keyOf
	workload policy.Workload
	users    []*Subscription
	set      *policy.Set // what subscribers get: whole, unless that exceeds a limit
	whole    *policy.Set // the set before limits apply; nil if none was computed (see refusal)
	held     int         // the bytes charged to its namespace; see limits.hold
	// peers are the attached PeerAuthentications, sorted by name; set.Peer is their merged result.
	peers   []*policy.PeerAuthentication
	changed notify.Signal
}

// indexKey is a namespace (empty: all) and a label (empty: any).
type indexKey struct{ namespace, label string }

// workloadIndex finds the workloads that an object may select without scanning all.
type workloadIndex struct {
	at       map[indexKey]map[*node]bool
	only     map[indexKey]*node // replaces at for a label that only one workload has, as most labels do
	gateways map[*node]bool
}

func newWorkloadIndex() *workloadIndex {
	return &workloadIndex{at: map[indexKey]map[*node]bool{}, only: map[indexKey]*node{}, gateways: map[*node]bool{}}
}

// of returns a workload's index keys.
func of(w *policy.Workload) []indexKey {
	out := []indexKey{{}, {namespace: w.Namespace}}
	for k, v := range w.Labels {
		l := label(k, v)
		out = append(out, indexKey{label: l}, indexKey{w.Namespace, l})
	}
	return out
}

func label(k, v string) string { return k + "=" + v }

func (p *workloadIndex) add(n *node) {
	for _, at := range of(&n.workload) {
		switch first := p.only[at]; {
		case p.at[at] != nil:
			p.at[at][n] = true
		case at.label == "":
			p.at[at] = map[*node]bool{n: true}
		case first == nil || first == n:
			p.only[at] = n
		default:
			p.at[at] = map[*node]bool{first: true, n: true}
			delete(p.only, at)
		}
	}
	if n.workload.EffectiveGateway() != nil {
		p.gateways[n] = true
	}
}

func (p *workloadIndex) remove(n *node) {
	for _, at := range of(&n.workload) {
		if p.only[at] == n {
			delete(p.only, at)
		} else {
			collect.DeleteFrom(p.at, at, n)
		}
	}
	delete(p.gateways, n)
}

// labeled returns the workloads under a key with a label, which may be in either map.
func (p *workloadIndex) labeled(at indexKey) map[*node]bool {
	if n := p.only[at]; n != nil {
		return map[*node]bool{n: true}
	}
	return p.at[at]
}

// attached returns the workloads that an object attaches to.
func (p *workloadIndex) attached(o *policy.Object, root string) iter.Seq[*node] {
	among := p.gateways
	if ambiguous(o) { // the gateways, and all workloads in the object's scope
		among = maps.Clone(p.gateways)
		maps.Copy(among, p.at[scope(o.Ref, root)])
	} else if len(o.Target.Refs) == 0 {
		at := scope(o.Ref, root)
		among = p.at[at]
		// Use the label that the fewest workloads have.
		for k, v := range o.Target.Labels {
			if with := p.labeled(indexKey{at.namespace, label(k, v)}); len(with) <= len(among) {
				among = with
			}
		}
	}
	return func(yield func(*node) bool) {
		for n := range among {
			if attaches(o, &n.workload, root) && !yield(n) {
				return
			}
		}
	}
}

// ambiguous reports whether an invalid object may mean both gateways and the workloads with its labels.
func ambiguous(o *policy.Object) bool {
	return len(o.Errors) > 0 && len(o.Target.Refs) > 0 && o.Target.Labels != nil
}

// scope returns the key of all workloads that an object could apply to: those of its namespace or, for the root
// namespace, all.
func scope(ref policy.Ref, root string) indexKey {
	if ref.Namespace == root {
		return indexKey{}
	}
	return indexKey{namespace: ref.Namespace}
}

// objectIndex indexes objects, so that a workload finds those that may select it.
type objectIndex map[indexKey]map[*entry]bool

// refs is the index label of objects that target only gateways. It is not a valid Kubernetes label.
const refs = "\x00"

// filed returns an object's index key. A workload must have all of a selector's labels, so any one of them will do; the
// smallest is taken, to get the same key every time.
func filed(o *policy.Object, root string) indexKey {
	at := scope(o.Ref, root)
	switch {
	case ambiguous(o): // under no label, so that every workload in its scope finds it
	case len(o.Target.Refs) > 0:
		at.label = refs
	case len(o.Target.Labels) > 0:
		keys := make([]string, 0, len(o.Target.Labels))
		for k, v := range o.Target.Labels {
			keys = append(keys, label(k, v))
		}
		at.label = slices.Min(keys)
	}
	return at
}

func (s objectIndex) add(e *entry, at indexKey) {
	s[at] = collect.Put(s[at], e, true)
}

func (s objectIndex) remove(e *entry, at indexKey) {
	collect.DeleteFrom(s, at, e)
}

// candidates returns the objects that may select a workload, sorted by name.
func (s objectIndex) candidates(w *policy.Workload) []*entry {
	var out []*entry
	visit := func(namespace string, label []byte) {
		for e := range s[indexKey{namespace, string(label)}] { // the lookup does not copy the label
			out = append(out, e)
		}
	}
	for _, namespace := range [...]string{"", w.Namespace} {
		visit(namespace, nil)
		var buffer [128]byte
		for k, v := range w.Labels {
			visit(namespace, append(append(append(buffer[:0], k...), '='), v...))
		}
	}
	if g := w.EffectiveGateway(); g != nil {
		visit("", []byte(refs))
		visit(w.Namespace, []byte(refs))
		seen := map[string]bool{"": true, w.Namespace: true}
		for _, service := range g.Services {
			if !seen[service.Namespace] {
				seen[service.Namespace] = true
				visit(service.Namespace, []byte(refs))
				visit(service.Namespace, nil)
			}
		}
	}
	slices.SortFunc(out, func(x, y *entry) int { return compareRefs(x.ref, y.ref) })
	return slices.Compact(out) // a workload's own labels may repeat an index key
}
