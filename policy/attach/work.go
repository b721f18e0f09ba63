package attach

import (
	"cmp"
	"maps"
	"reflect"
	"slices"

	"github.com/chancery-project/chancery/policy"
)

// apply works the sets out anew that changes touch.
func (a *Attacher) apply(changes []change) {
	if len(changes) == 0 {
		return
	}
	a.generation++
	if len(a.waiting) > 0 {
		return
	}
	touched := make(map[*node]bool)
	for _, c := range changes {
		for _, p := range []part{c.before, c.now} {
			if p.object != nil {
				for n := range a.places.attached(p.object, a.mesh.RootNamespace) {
					touched[n] = true
				}
			}
		}
	}
	for n := range touched {
		a.touched++
		if len(changes) == 1 {
			a.exchange(n, changes[0])
		} else {
			a.gather(n)
		}
	}
}

// all works all sets out anew.
func (a *Attacher) all() {
	a.generation++
	if len(a.waiting) > 0 {
		return
	}
	for _, n := range a.followed {
		a.touched++
		a.gather(n)
	}
}

// gather makes the set of a workload from nothing.
func (a *Attacher) gather(n *node) {
	s := &policy.Set{Workload: n.workload, Mesh: a.mesh}
	n.peers = nil
	for _, e := range a.shelf.candidates(&n.workload) {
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
	a.publish(n, s)
}

// exchange makes the set of a workload from its last one, of which one object changed.
func (a *Attacher) exchange(n *node, c change) {
	s := *n.set
	attached := func(p part) part {
		if p.object == nil || !attaches(p.object, &n.workload, a.mesh.RootNamespace) {
			return part{}
		}
		return p
	}
	before, now := attached(c.before), attached(c.now)
	s.Authorizations = replace(s.Authorizations, before.auth, now.auth, func(x *policy.Authorization) policy.Ref { return x.Ref })
	s.Requests = replace(s.Requests, before.request, now.request, func(x *policy.RequestAuthentication) policy.Ref { return x.Ref })
	if before.peer != nil || now.peer != nil {
		n.peers = replace(n.peers, before.peer, now.peer, func(x *policy.PeerAuthentication) policy.Ref { return x.Ref })
		s.Peer = a.join(n.peers)
	}
	a.publish(n, &s)
}

// replace returns a copy of a sorted list without one item and with another; the list itself where there is neither.
func replace[T any](list []*T, before, now *T, ref func(*T) policy.Ref) []*T {
	if before == nil && now == nil {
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
	if now != nil {
		i, _ := find(out, now)
		out = slices.Insert(out, i, now)
	}
	if len(out) == 0 {
		return nil // as in a set that was made from nothing
	}
	return out
}

// publish gives a workload its set, and wakes who follows it, if the set is another one.
func (a *Attacher) publish(n *node, s *policy.Set) {
	if n.set != nil {
		s.Generation = n.set.Generation
		if sameSet(s, n.set) {
			return
		}
	}
	s.Generation = max(a.generation, 1)
	n.set = s
	close(n.changed)
	n.changed = make(chan struct{})
}

// sameSet compares objects by where they are: each state of an object is a value of its own, which nobody changes.
func sameSet(x, y *policy.Set) bool {
	return slices.Equal(x.Authorizations, y.Authorizations) && slices.Equal(x.Requests, y.Requests) && reflect.DeepEqual(x.Peer, y.Peer) &&
		reflect.DeepEqual(x.Mesh, y.Mesh)
}

const peerKind = "PeerAuthentication"

// attaches reports whether an object is for a workload.
func attaches(o *policy.Object, w *policy.Workload, rootNamespace string) bool {
	t := &o.Target
	root := o.Ref.Namespace == rootNamespace
	switch {
	case len(t.Refs) > 0:
		return w.Gateway != nil && slices.ContainsFunc(t.Refs, func(r policy.TargetRef) bool { return refers(r, o.Ref.Namespace, root, w) })
	case !root && o.Ref.Namespace != w.Namespace:
		return false
	case ignored(o, root):
		return false
	case w.Gateway != nil && w.Gateway.Waypoint && o.Ref.Kind != peerKind:
		return false
	}
	return t.Selects(w.Labels)
}

// ignored reports whether an object is for nobody: Istio has no PeerAuthentication that selects workloads of all namespaces.
func ignored(o *policy.Object, root bool) bool {
	return o.Ref.Kind == peerKind && root && len(o.Target.Labels) > 0
}

// refers reports whether a reference of an object means the gateway that a workload is.
func refers(r policy.TargetRef, namespace string, root bool, w *policy.Workload) bool {
	if r.Namespace != "" && r.Namespace != namespace {
		return false // nobody may say what others' gateways do
	}
	g := w.Gateway
	if r.Name == "" {
		r.Kind = "" // not valid: it may be any
	}
	switch r.Kind {
	case "Gateway":
		return r.Name == g.Name && namespace == w.Namespace
	case "GatewayClass":
		return root && r.Name == g.Class
	case "Service", "ServiceEntry":
		return g.Waypoint && slices.ContainsFunc(g.Services, func(s policy.TargetRef) bool {
			return s.Kind == r.Kind && s.Name == r.Name && cmp.Or(s.Namespace, w.Namespace) == namespace
		})
	}
	// Only an object that is not valid has another kind, or no name. It is not known what that is for, so it is for all that it could be.
	return root || namespace == w.Namespace || slices.ContainsFunc(g.Services, func(s policy.TargetRef) bool { return s.Namespace == namespace })
}

// Scopes of PeerAuthentications, the wider before the narrower.
const (
	ofMesh = iota
	ofNamespace
	ofWorkload
	scopes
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

// oldest returns of each scope the object that counts. Of equal age the first by name counts.
func (a *Attacher) oldest(peers []*policy.PeerAuthentication) (out [scopes]*policy.PeerAuthentication) {
	for _, p := range peers {
		if q := &out[a.scopeOf(p)]; *q == nil || p.Created.Before((*q).Created) {
			*q = p
		}
	}
	return out
}

// join returns how connections are taken: as the narrowest scope says that says anything. Ports count in that of the workload alone.
func (a *Attacher) join(peers []*policy.PeerAuthentication) policy.PeerModes {
	out := policy.PeerModes{Mode: policy.Permissive}
	oldest := a.oldest(peers)
	for _, p := range oldest {
		if p != nil && p.Mode != policy.Unset {
			out.Mode, out.From = p.Mode, &p.Ref
		}
	}
	p := oldest[ofWorkload]
	if p == nil || len(p.Ports) == 0 {
		return out
	}
	out.Ports, out.PortsFrom = maps.Clone(p.Ports), &p.Ref
	for port, m := range out.Ports {
		if m == policy.Unset {
			delete(out.Ports, port) // takes what the workload has
		}
	}
	return out
}
