package attach

import (
	"maps"
	"reflect"
	"slices"

	"github.com/chancery-project/chancery/policy"
)

// apply recomputes the sets that the changes affect.
func (a *Attacher) apply(changes []change) {
	if len(changes) == 0 {
		return
	}
	a.generation++
	single := len(changes) == 1
	changes, touched := a.resolve(changes)
	if len(a.waiting) > 0 {
		return
	}
	for _, c := range changes {
		for _, p := range []part{c.before, c.now} {
			if p.peer != nil {
				a.peers.Notify()
			}
			if p.object != nil {
				for n := range a.index.attached(p.object, a.mesh.RootNamespace) {
					touched[n] = true
				}
			}
		}
	}
	defer a.reopenAll()
	for n := range touched {
		a.touched++
		switch {
		case n.whole == nil: // there is no earlier set to derive it from
			a.gather(n)
		case len(changes) == 0: // only the resolver's objects have changed
			s := *n.whole
			s.Ports = a.ports(n)
			a.publish(n, &s)
		case single:
			a.exchange(n, changes[0])
		default:
			a.gather(n)
		}
	}
}

// all recomputes every set.
func (a *Attacher) all() {
	a.generation++
	if len(a.waiting) > 0 {
		return
	}
	a.peers.Notify()
	for _, n := range a.followed {
		a.touched++
		a.gather(n)
	}
}

// gather builds a workload's set from scratch.
func (a *Attacher) gather(n *node) {
	s := &policy.Set{Workload: n.workload, Mesh: a.mesh}
	s.Workload.Pod = nil
	n.peers = nil
	if a.refusal(n) == nil {
		a.fill(n, s)
	}
	a.publish(n, s)
}

// fill adds the objects that attach to a workload to its empty set.
func (a *Attacher) fill(n *node, s *policy.Set) {
	s.Ports = a.ports(n)
	for _, e := range a.objectIndex.candidates(&n.workload) {
		if !attaches(e.now.object, &n.workload, a.mesh.RootNamespace) {
			continue
		}
		switch p := e.now; {
		case p.auth != nil:
			s.Authorizations = append(s.Authorizations, p.auth)
		case p.request != nil:
			s.Requests = append(s.Requests, p.request)
		case p.peer != nil:
			n.peers = append(n.peers, p.peer)
		}
	}
	s.Peer = a.join(n.peers)
}

// exchange derives a workload's set from its previous one, after one object changed.
func (a *Attacher) exchange(n *node, c change) {
	s := *n.whole
	attached := func(p part) part {
		if p.object == nil || !attaches(p.object, &n.workload, a.mesh.RootNamespace) {
			return part{}
		}
		return p
	}
	before := attached(c.before)
	now := attached(c.now)
	s.Authorizations = replace(s.Authorizations, before.auth, now.auth, func(x *policy.Authorization) policy.Ref { return x.Ref })
	s.Requests = replace(s.Requests, before.request, now.request, func(x *policy.RequestAuthentication) policy.Ref { return x.Ref })
	if before.peer != nil || now.peer != nil {
		n.peers = replace(n.peers, before.peer, now.peer, func(x *policy.PeerAuthentication) policy.Ref { return x.Ref })
		s.Peer = a.join(n.peers)
	}
	a.publish(n, &s)
}

// replace returns a copy of a sorted list without the item before and with the item next. Either may be nil. If both
// are, it returns the list itself.
func replace[T any](list []*T, before, next *T, ref func(*T) policy.Ref) []*T {
	if before == nil && next == nil {
		return list
	}
	find := func(l []*T, x *T) (int, bool) {
		return slices.BinarySearchFunc(l, x, func(y, x *T) int { return compareRefs(ref(y), ref(x)) })
	}
	out := make([]*T, len(list), len(list)+1)
	copy(out, list)
	if before != nil {
		if i, ok := find(out, before); ok {
			out = slices.Delete(out, i, i+1)
		}
	}
	if next != nil {
		i, _ := find(out, next)
		out = slices.Insert(out, i, next)
	}
	if len(out) == 0 {
		return nil // as in a set built from scratch
	}
	return out
}

// publish stores a workload's set and, if it changed, wakes the subscribers.
func (a *Attacher) publish(n *node, s *policy.Set) {
	s = a.fit(n, s)
	if n.set != nil {
		s.Generation = n.set.Generation
		if sameSet(s, n.set) {
			return
		}
	}
	s.Generation = max(a.generation, 1)
	n.set = s
	n.announce()
}

// sameSet compares objects by pointer, because each version of an object is a separate immutable value. Denials
// that stand in for objects may be made anew.
func sameSet(x, y *policy.Set) bool {
	same := func(p, q *policy.Authorization) bool { return p == q || (p.Broken != "" && reflect.DeepEqual(p, q)) }
	return slices.EqualFunc(x.Authorizations, y.Authorizations, same) && slices.Equal(x.Requests, y.Requests) &&
		reflect.DeepEqual(x.Peer, y.Peer) &&
		reflect.DeepEqual(x.Mesh, y.Mesh) && reflect.DeepEqual(x.Ports, y.Ports)
}

const peerKind = "PeerAuthentication"

// attaches reports whether an object applies to a workload.
func attaches(o *policy.Object, w *policy.Workload, rootNamespace string) bool {
	t := &o.Target
	root := o.Ref.Namespace == rootNamespace
	reaches := func(r policy.TargetRef) bool { return r.Reaches(w, o.Ref.Namespace, root) }
	switch {
	case slices.ContainsFunc(t.Refs, reaches):
		return true
	case len(t.Refs) > 0 && !ambiguous(o):
		return false
	case !root && o.Ref.Namespace != w.Namespace:
		return false
	case ignored(o, root):
		return false
	case w.IsWaypoint() && o.Ref.Kind != peerKind: // a waypoint gets other kinds only through targetRefs
		return false
	}
	return (&policy.Target{Labels: t.Labels}).Selects(w.Labels)
}

// ignored reports whether an object applies to nothing. Istio has no PeerAuthentication that selects workloads across
// namespaces.
func ignored(o *policy.Object, root bool) bool {
	return o.Ref.Kind == peerKind && root && len(o.Target.Labels) > 0
}

// PeerAuthentication scopes, from widest to narrowest.
const (
	ofMesh = iota
	ofNamespace
	ofWorkload
	scopes // the number of scopes
)

func (a *Attacher) scopeOf(p *policy.PeerAuthentication) int {
	switch {
	case len(p.Target.Labels) > 0:
		return ofWorkload
	case p.Ref.Namespace == a.mesh.RootNamespace:
		return ofMesh
	}
	return ofNamespace
}

// oldest returns the object in effect for each scope: the oldest, with ties broken by name.
func (a *Attacher) oldest(peers []*policy.PeerAuthentication) (out [scopes]*policy.PeerAuthentication) {
	for _, p := range peers {
		if q := &out[a.scopeOf(p)]; *q == nil || p.Created.Before((*q).Created) {
			*q = p
		}
	}
	return out
}

// join merges the mTLS modes: the narrowest scope that sets one wins. Ports apply only in the workload scope.
func (a *Attacher) join(peers []*policy.PeerAuthentication) policy.PeerModes {
	out := policy.PeerModes{Mode: policy.Permissive}
	oldest := a.oldest(peers)
	for _, p := range oldest {
		if p != nil && p.Mode != policy.Unset {
			out.Mode = p.Mode
			out.From = &p.Ref
		}
	}
	p := oldest[ofWorkload]
	if p == nil || len(p.Ports) == 0 {
		return out
	}
	out.Ports = maps.Clone(p.Ports)
	out.PortsFrom = &p.Ref
	// An unset port inherits the workload's mode.
	maps.DeleteFunc(out.Ports, func(_ uint16, m policy.Mode) bool { return m == policy.Unset })
	return out
}
