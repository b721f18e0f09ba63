package registry

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/policy"
)

// This file limits how much memory one namespace's objects of one kind can take. An object is in one of three states:
//
// Admitted: the oldest objects that fit the quota are in effect as written.
//
// Closed: of each of the next maxExcess objects, only a small invalid object is kept, which fails closed for that
// object's targets (see Kind.Close).
//
// Forgotten: of any further objects, nothing is kept. A single stand-in object fails closed for all of them.
//
// The contents of closed and forgotten objects are gone. When such an object may fit again, the namespace's allowance
// becomes stale, and a refill lists the namespace from the API server again.

// maxExcess is how many objects over a quota are closed one by one. One stand-in closes for all further ones.
const maxExcess = 1000

var unlimited = quota.Cost{Count: math.MaxInt, Bytes: math.MaxInt}

// limitOf returns the quota for the objects of one kind in one namespace of a cluster.
func limitOf(kind *Kind) quota.Cost {
	switch {
	case kind.ClusterScoped: // only administrators write these
		return unlimited
	case kind.custom():
		return quota.Cost{Count: 5000, Bytes: 4 << 20}
	case kind == Pods:
		return quota.Cost{Count: 25_000, Bytes: 32 << 20}
	}
	return quota.Cost{Count: 10_000, Bytes: 16 << 20}
}

// limitIn returns limit, unless the namespace is exempt.
func (r *Registry) limitIn(namespace string, limit quota.Cost) quota.Cost {
	if slices.Contains(r.exempt, namespace) {
		return unlimited
	}
	return limit
}

func describeLimit(l quota.Cost) string {
	return fmt.Sprintf("%d objects and %d MiB", l.Count, l.Bytes>>20)
}

func exceeded(namespace string, kind *Kind, limit quota.Cost) policy.Problem {
	return policy.Problem{Message: fmt.Sprintf(
		"namespace %s is over its quota of %s for %s, in which the oldest count; delete or shrink some",
		namespace, describeLimit(limit), kind.Resource)}
}

// percentOf returns how much of its quota a namespace takes, by count or by bytes, whichever is higher. It is at least
// 100 if any object does not fit.
func percentOf[T any](l *quota.Admission[T]) int {
	return max(100*len(l.All())/l.Limit.Count, 100*l.Used().Bytes/l.Limit.Bytes, 100*min(len(l.Refused()), 1))
}

// standInName is not a valid name in Kubernetes, so no object has it.
const standInName = "(over quota)"

// sink receives the decisions of an allowance. A Registry is one.
type sink interface {
	Put(*Object)
	Drop(Key)
}

// allowance applies a quota to the objects of one kind in one namespace. Its entries are the admitted and closed objects.
type allowance struct {
	quota.Admission[Object]
	part
	namespace string
	excess    int // see maxExcess

	byName map[string]*Object
	forgot bool    // some objects are forgotten, so the stand-in is in effect
	stale  bool    // a refill is needed
	refill *refill // nil unless the namespace is being listed
}

// refill is the state of a list that runs beside the watch.
type refill struct {
	changed map[string]bool // by the watch, whose version may be newer than the list's
	forgot  bool
}

// byAge orders objects from the oldest to the newest, and those of equal age by name.
func byAge(x, y *Object) int {
	return cmp.Or(x.Created.Compare(y.Created), strings.Compare(x.Name.Name, y.Name.Name))
}

func costOf(o *Object) quota.Cost { return quota.Cost{Count: 1, Bytes: o.size} }

// put adds or updates an object, and passes the consequences to the sink: o itself may be closed or forgotten, and so
// may newer objects that it pushes out.
func (l *allowance) put(o *Object, to sink) {
	name := o.Name.Name
	if previous := l.byName[name]; previous != nil && l.forgot && byAge(previous, o) != 0 {
		l.stale = true // it was created anew, so a forgotten object may be older now
	}
	l.set(name, o, to)
	if !l.Admits(o) {
		o = l.close(o, to)
	}
	for len(l.Refused()) > l.excess { // the stand-in takes over before the newest entry goes
		l.forget(to)
		last := l.All()[len(l.All())-1]
		l.set(last.Name.Name, nil, to)
		to.Drop(last.Key)
	}
	if l.byName[name] != nil {
		to.Put(o)
	}
	l.stale = l.stale || (l.refill == nil && l.hasRoom())
}

// drop removes a deleted object. If objects were forgotten, the allowance becomes stale, because there may now be room for
// one, or the deleted object may have been the last of them.
func (l *allowance) drop(name string, to sink) {
	l.set(name, nil, to)
	l.stale = l.stale || l.forgot
	to.Drop(Key{l.cluster, l.kind, Name{l.namespace, name}})
}

// set stores an entry, or removes it if o is nil, and closes the other entries that no longer fit. If a closed entry
// now fits, the allowance becomes stale, because that object must be read again.
func (l *allowance) set(name string, o *Object, to sink) {
	previous := l.byName[name]
	delete(l.byName, name)
	if o != nil {
		l.byName[name] = o
	}
	var displaced []*Object
	l.Replace(previous, o, func(x *Object, admitted bool) {
		if admitted {
			l.stale = l.stale || x.overQuota
		} else if x != previous {
			displaced = append(displaced, x)
		}
	})
	for _, x := range displaced {
		to.Put(l.close(x, to))
	}
}

// close replaces an entry with its closed form, unless it is closed already, and returns that form.
func (l *allowance) close(o *Object, to sink) *Object {
	if !o.overQuota {
		o = o.shrunk(o.data, exceeded(l.namespace, l.kind, l.Limit))
		o.overQuota = true
		l.set(o.Name.Name, o, to)
	}
	return o
}

// forget records that an object is being forgotten. The first time, it puts the stand-in into effect.
func (l *allowance) forget(to sink) {
	if l.refill != nil {
		l.refill.forgot = true
	}
	if l.forgot {
		return
	}
	l.forgot = true
	o := &Object{Key: l.standIn(), overQuota: true}
	o.invalidate([]byte("{}"), []policy.Problem{{Message: fmt.Sprintf(
		"more than %d %s of namespace %s are over its quota of %s; the targets of the rest are unknown",
		l.excess, l.kind.Resource, l.namespace, describeLimit(l.Limit))}})
	to.Put(o)
}

func (l *allowance) standIn() Key { return Key{l.cluster, l.kind, Name{l.namespace, standInName}} }

// incomplete reports whether a refill would recover an object: a forgotten one for which there is room, or a closed one
// that now fits the quota.
func (l *allowance) incomplete() bool {
	return l.hasRoom() || slices.ContainsFunc(l.Admitted(), func(o *Object) bool { return o.overQuota })
}

// hasRoom reports whether a forgotten object could be an entry again.
func (l *allowance) hasRoom() bool { return l.forgot && len(l.Refused()) < l.excess }
