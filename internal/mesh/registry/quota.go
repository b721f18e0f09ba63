package registry

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/policy"
)

// quota bounds the objects of one kind in one namespace of a cluster. The oldest objects count, up to the first one
// that does not fit, so every replica chooses the same ones.
type quota struct {
	objects, bytes int
	// excess is how many objects over the quota are closed one by one. One stand-in closes for all further ones.
	excess int
}

const maxExcess = 1000

var unlimited = quota{objects: math.MaxInt, bytes: math.MaxInt}

func quotaOf(kind *Kind) quota {
	switch {
	case kind.ClusterScoped: // only administrators write these
		return unlimited
	case kind.custom():
		return quota{5000, 4 << 20, maxExcess}
	case kind == Pods:
		return quota{25_000, 32 << 20, maxExcess}
	}
	return quota{10_000, 16 << 20, maxExcess}
}

func (q quota) String() string { return fmt.Sprintf("%d objects and %d MiB", q.objects, q.bytes>>20) }

func (q quota) exceeded(namespace string, kind *Kind) policy.Problem {
	return policy.Problem{Message: fmt.Sprintf(
		"namespace %s is over its quota of %s for %s, in which the oldest count; delete or shrink some",
		namespace, q, kind.Resource)}
}

// quotaIn returns q, unless the namespace is exempt.
func (r *Registry) quotaIn(namespace string, q quota) quota {
	if slices.Contains(r.exempt, namespace) {
		return unlimited
	}
	return q
}

// percent returns how much of the quota some objects take, by the fuller of its two parts.
func (q quota) percent(objects, bytes int) int { return max(100*objects/q.objects, 100*bytes/q.bytes) }

// standInName is not a valid name in Kubernetes, so no object has it.
const standInName = "(over quota)"

// sink receives the decisions of a ledger. A Registry is one.
type sink interface {
	Put(*Object)
	Drop(Key)
}

// ledger applies a quota to one namespace. Its memory is bounded, so it cannot admit an object later by itself: it
// becomes stale, and the namespace is then listed again.
type ledger struct {
	quota
	part
	namespace string

	entries       []*Object // oldest first
	byName        map[string]*Object
	within, bytes int  // number and size of the first entries, which fit
	forgot        bool // there are objects beyond entries, and the stand-in is in effect
	stale         bool
	refill        *refill // nil unless the namespace is being listed
}

// refill is the state of a list that runs beside the watch.
type refill struct {
	changed map[string]bool // by the watch, whose version may be newer than the list's
	forgot  bool
}

func byAge(x, y *Object) int {
	return cmp.Or(x.Created.Compare(y.Created), strings.Compare(x.Name.Name, y.Name.Name))
}

func (l *ledger) put(o *Object, to sink) {
	if was := l.byName[o.Name.Name]; was != nil && l.forgot && byAge(was, o) != 0 {
		l.stale = true // it was created anew, so a forgotten object may be older now
	}
	l.remove(o.Name.Name)
	i, _ := slices.BinarySearchFunc(l.entries, o, byAge)
	l.entries, l.byName[o.Name.Name] = slices.Insert(l.entries, i, o), o
	if i < l.within {
		l.within, l.bytes = l.within+1, l.bytes+o.size
		l.stale = l.stale || o.overQuota
	}
	l.settle(o, to)
	if i >= l.within {
		l.close(i)
	}
	if l.forgetExcess(to); i < len(l.entries) {
		to.Put(l.entries[i])
	}
	l.stale = l.stale || l.refill == nil && l.hasRoom()
}

func (l *ledger) drop(name string, to sink) {
	l.remove(name)
	l.settle(nil, to)
	l.stale = l.stale || l.forgot
	to.Drop(Key{l.cluster, l.kind, Name{l.namespace, name}})
}

func (l *ledger) remove(name string) {
	o := l.byName[name]
	if o == nil {
		return
	}
	i, _ := slices.BinarySearchFunc(l.entries, o, byAge)
	if i < l.within {
		l.within, l.bytes = l.within-1, l.bytes-o.size
	}
	l.entries = slices.Delete(l.entries, i, i+1)
	delete(l.byName, name)
}

// settle moves the end of the entries that fit, and closes those that no longer do, except for the one being put.
func (l *ledger) settle(putting *Object, to sink) {
	for l.within > l.objects || l.bytes > l.quota.bytes {
		l.within--
		o := l.entries[l.within]
		if l.bytes -= o.size; o != putting {
			to.Put(l.close(l.within))
		}
	}
	for l.within < min(len(l.entries), l.objects) && l.entries[l.within].size <= l.quota.bytes-l.bytes {
		o := l.entries[l.within]
		l.within, l.bytes, l.stale = l.within+1, l.bytes+o.size, l.stale || o.overQuota
	}
}

// close replaces an entry with what is kept of an object over the quota.
func (l *ledger) close(i int) *Object {
	o := l.entries[i]
	if !o.overQuota {
		o = o.shrunk(o.data, l.exceeded(l.namespace, l.kind))
		o.overQuota = true
		l.entries[i], l.byName[o.Name.Name] = o, o
	}
	return o
}

// forgetExcess drops the newest entries beyond the excess, after the stand-in has taken over.
func (l *ledger) forgetExcess(to sink) {
	for len(l.entries)-l.within > l.excess {
		l.forget(to)
		last := l.entries[len(l.entries)-1]
		l.remove(last.Name.Name)
		to.Drop(last.Key)
	}
}

func (l *ledger) forget(to sink) {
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
		l.excess, l.kind.Resource, l.namespace, l.quota)}})
	to.Put(o)
}

func (l *ledger) standIn() Key { return Key{l.cluster, l.kind, Name{l.namespace, standInName}} }

// incomplete reports whether a list would change anything that the entries show.
func (l *ledger) incomplete() bool {
	return l.hasRoom() || slices.ContainsFunc(l.entries[:l.within], func(o *Object) bool { return o.overQuota })
}

// hasRoom reports whether a forgotten object could be an entry again.
func (l *ledger) hasRoom() bool { return l.forgot && len(l.entries)-l.within < l.excess }
