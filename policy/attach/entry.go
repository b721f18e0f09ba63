package attach

import (
	"cmp"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// entry is one object: its version in each source, and the one in effect.
type entry struct {
	ref policy.Ref
	by  map[string]*version // by source
	now part                // what the version in effect adds to sets
}

// version is an object as one source has it.
type version struct {
	newest *policy.Object
	good   *policy.Object // the last valid version, or nil
}

// part is what an object adds to the sets of its workloads. At most one of auth, request and peer is set.
type part struct {
	object  *policy.Object // nil: nothing
	auth    *policy.Authorization
	request *policy.RequestAuthentication
	peer    *policy.PeerAuthentication
}

// source returns the source in effect: the first by name.
func (e *entry) source() string { return slices.Min(slices.Collect(maps.Keys(e.by))) }

// inEffect returns the version in effect: the last valid one, or else the newest, which has errors.
func (e *entry) inEffect() *policy.Object {
	if len(e.by) == 0 {
		return nil
	}
	v := e.by[e.source()]
	return cmp.Or(v.good, v.newest)
}

// partOf returns what an object adds to a set. An object with errors, of any kind, denies all traffic to its target,
// unless it is advisory.
func partOf(o *policy.Object, m *policy.Mesh) part {
	p := part{object: o}
	switch {
	case o == nil || o.Spec != nil: // deleted, or left to the Resolver
	case len(o.Errors) > 0 && o.Advisory:
	case len(o.Errors) > 0:
		p.auth = broken(o)
	default:
		p.auth = m.Follow(o.Authorization)
		p.request = o.Request
		p.peer = o.Peer
	}
	return p
}

// same reports whether two versions of an object have the same effect. Most updates change only the status.
func (p part) same(q part) bool {
	if p.object == nil || q.object == nil {
		return p.object == q.object
	}
	if p.resolved() || q.resolved() {
		return reflect.DeepEqual(p.object.Spec, q.object.Spec) && slices.Equal(p.object.Errors, q.object.Errors)
	}
	return reflect.DeepEqual(p.object.Target, q.object.Target) && reflect.DeepEqual(p.auth, q.auth) &&
		reflect.DeepEqual(p.request, q.request) && reflect.DeepEqual(p.peer, q.peer)
}

// broken returns the denial that replaces an invalid object with no earlier valid version.
func broken(o *policy.Object) *policy.Authorization {
	const most = 3
	why := collect.Map(o.Errors[:min(len(o.Errors), most)], policy.Problem.String)
	return &policy.Authorization{Ref: o.Ref, Target: o.Target, Action: policy.Deny, Broken: strings.Join(why, "; ")}
}

// keyOf returns a key that is equal for equal workloads.
func keyOf(w policy.Workload) string {
	data, _ := json.Marshal(w) // strings and maps of strings always encode
	return string(data)
}

func compareRefs(x, y policy.Ref) int {
	return cmp.Or(strings.Compare(x.Namespace, y.Namespace), strings.Compare(x.Name, y.Name),
		strings.Compare(x.Kind, y.Kind), strings.Compare(x.Group, y.Group))
}

// change is a change to one object.
type change struct {
	entry       *entry
	before, now part
}

// take records a source's version of an object, and reports whether the version in effect changed.
func (a *Attacher) take(source string, o policy.Object) (change, bool) {
	if len(o.Errors) > 0 && o.Target.Namespace == "" && o.Ref.Namespace != a.mesh.RootNamespace {
		o.Target.Namespace = o.Ref.Namespace // otherwise ztunnel would apply its denial to all namespaces
	}
	e := a.entries[o.Ref]
	if e == nil {
		e = &entry{ref: o.Ref, by: make(map[string]*version)}
		a.entries[o.Ref] = e
	}
	v := e.by[source]
	if v == nil {
		v = &version{}
		e.by[source] = v
	}
	v.newest = &o
	if len(o.Errors) == 0 {
		v.good = &o
	} else if o.NoFallback {
		v.good = nil
	}
	return a.reindex(e)
}

// forget records that a source no longer has an object.
func (a *Attacher) forget(source string, ref policy.Ref) (change, bool) {
	e := a.entries[ref]
	if e == nil || e.by[source] == nil {
		return change{}, false
	}
	delete(e.by, source)
	if len(e.by) == 0 {
		delete(a.entries, ref)
	}
	return a.reindex(e)
}

// reindex updates an entry's part, index key and weight after a source changed it. It returns false if the object's
// effect is the same as before.
func (a *Attacher) reindex(e *entry) (change, bool) {
	before := e.now
	next := partOf(e.inEffect(), &a.mesh)
	if before.same(next) {
		e.now.object = next.object
		return change{}, false
	}
	if before.object != nil && !before.resolved() {
		a.objectIndex.remove(e, filed(before.object, a.mesh.RootNamespace))
	}
	if next.object != nil && !next.resolved() {
		a.objectIndex.add(e, filed(next.object, a.mesh.RootNamespace))
	}
	e.now = next
	if a.limits != nil {
		a.limits.weigh(before, next, &a.mesh)
	}
	return change{e, before, next}, true
}
