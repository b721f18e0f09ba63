package policies

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"sync"

	"github.com/chancery-project/chancery/internal/lib/notify"
	"github.com/chancery-project/chancery/internal/policies/linkerd"
	"github.com/chancery-project/chancery/internal/policies/scoped"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/istio"
	"github.com/chancery-project/chancery/policy/jwt/fetch"
)

// ReadObjects is the current version of one object in a source.
type ReadObjects struct {
	policy.Object
	JSON []byte
}

// Intake passes objects, including invalid ones, from their sources to the attacher. It adds JWT keys as they are
// fetched, and keeps each object's JSON for export. Its methods are safe for concurrent use.
type Intake struct {
	attacher *scoped.Views
	fetcher  *fetch.Fetcher

	mu      sync.Mutex // guards the rest; held while calling the attacher, to keep updates in order
	objects map[string]map[policy.Ref]*kept
	version uint64         // counts changes
	changed notify.Guarded // notified at the next change
	quotas  *quotas        // nil unless limit was called
	// complete has the sources that have synced, now or before their objects were stored. completed signals a new one.
	complete  map[string]bool
	completed chan struct{}
}

// kept is one object of a source.
type kept struct {
	now    ReadObjects
	raw    []byte // of the version in effect
	synced bool   // raw was valid
	// cost is that of now and, if it is another version, of raw, whose own is goodCost.
	cost, goodCost int
	// good is the last valid RequestAuthentication.
	good, filled *policy.RequestAuthentication
	problems     []policy.Problem // good with its keys, as passed to the attacher
}

// NewIntake returns an empty Intake.
func NewIntake(a *attach.Attacher, f *fetch.Fetcher) *Intake { return newIntake(scoped.Of(a), f) }

func newIntake(v *scoped.Views, f *fetch.Fetcher) *Intake {
	return &Intake{
		attacher: v, fetcher: f, objects: map[string]map[policy.Ref]*kept{},
		complete: map[string]bool{}, completed: make(chan struct{}, 1),
	}
}

// Put adds or updates an object.
func (in *Intake) Put(source string, r ReadObjects) {
	in.mu.Lock()
	defer in.mu.Unlock()
	was := in.source(source)[r.Ref]
	k := in.admit(source, r)
	if r.Ref.GroupKind() == istio.KindRequest && (k != nil || was != nil) {
		in.want()
	}
	if k != nil {
		in.attacher.Put(source, in.filled(k))
	} else {
		in.attacher.Drop(source, r.Ref)
	}
	in.quotas.reopen()
	in.touched()
}

// admit stores an object's new version. If its quota refuses that, it removes the object and returns nil. The caller
// holds mu.
func (in *Intake) admit(source string, r ReadObjects) *kept {
	k := in.keep(source, r)
	in.remove(source, r.Ref)
	if !in.quotas.admit(source, k) {
		return nil
	}
	in.source(source)[r.Ref] = k
	return k
}

// remove forgets an object. The caller holds mu.
func (in *Intake) remove(source string, ref policy.Ref) {
	in.quotas.release(source, ref, in.source(source)[ref])
	delete(in.source(source), ref)
}

// Drop removes an object.
func (in *Intake) Drop(source string, ref policy.Ref) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.remove(source, ref)
	if ref.GroupKind() == istio.KindRequest {
		in.want()
	}
	in.attacher.Drop(source, ref)
	in.quotas.reopen()
	in.touched()
}

// Replace replaces all objects of a source, or only those of kind, as Ref.GroupKind names it, if that is not empty.
func (in *Intake) Replace(source string, kind string, all []ReadObjects) {
	in.mu.Lock()
	defer in.mu.Unlock()
	listed := make(map[policy.Ref]bool, len(all))
	for _, r := range all {
		listed[r.Ref] = true
	}
	var gone []policy.Ref
	for ref := range in.source(source) {
		if !listed[ref] && (kind == "" || ref.GroupKind() == kind) {
			in.remove(source, ref)
			gone = append(gone, ref)
		}
	}
	in.quotas.relisted(source, kind)
	var news []*kept
	for _, r := range all {
		if was := in.source(source)[r.Ref]; was != nil && was.now.same(&r) {
			continue
		}
		if k := in.admit(source, r); k != nil {
			news = append(news, k)
		} else {
			gone = append(gone, r.Ref)
		}
	}
	in.want()
	put := make([]policy.Object, 0, len(news))
	for _, k := range news {
		put = append(put, in.filled(k))
	}
	in.touched()
	in.attacher.Change(source, put, gone) // atomically, so that there is no gap when one denial replaces another
	in.quotas.reopen()
}

func (r *ReadObjects) same(o *ReadObjects) bool {
	return r.Resource == o.Resource && r.Source == o.Source && bytes.Equal(r.JSON, o.JSON)
}

func (in *Intake) source(name string) map[policy.Ref]*kept {
	if in.objects[name] == nil {
		in.objects[name] = map[policy.Ref]*kept{}
	}
	return in.objects[name]
}

// keep merges an object with its last valid version. The caller holds mu.
func (in *Intake) keep(source string, r ReadObjects) *kept {
	k := &kept{now: r, raw: r.JSON, synced: len(r.Errors) == 0, good: r.Request}
	if in.quotas.counts(source, r.Ref) {
		k.cost = cost(&r)
		k.goodCost = k.cost
	}
	if was := in.source(source)[r.Ref]; was != nil {
		k.filled = was.filled
		if !k.synced {
			k.good = was.good
		}
		if !k.synced && was.synced && !r.NoFallback {
			k.raw = was.raw
			k.synced = true
			k.goodCost = was.goodCost
			k.cost = k.cost + was.goodCost
		}
	}
	return k
}

// want tells the fetcher which keys are needed. The caller holds mu.
func (in *Intake) want() {
	var all []*policy.RequestAuthentication
	for _, objects := range in.objects {
		for _, k := range objects {
			if k.good != nil {
				all = append(all, k.good)
			}
		}
	}
	in.fetcher.Want(all)
}

// filled returns an object with its JWT keys. The caller holds mu.
func (in *Intake) filled(k *kept) policy.Object {
	o := k.now.Object
	if o.Request != nil {
		k.problems = in.fetcher.Problems(o.Request)
		o.Warnings = append(slices.Clone(o.Warnings), k.problems...)
		k.filled = in.fetcher.Fill(o.Request)
		o.Request = k.filled
	}
	return o
}

// Refill updates the attacher for objects whose keys or fetch errors have changed.
func (in *Intake) Refill() {
	in.mu.Lock()
	defer in.mu.Unlock()
	for source, objects := range in.objects {
		var put []policy.Object
		for _, k := range objects {
			if k.good == nil {
				continue
			}
			next := in.fetcher.Fill(k.good)
			if sameKeys(next, k.filled) && (k.now.Request == nil ||
				slices.Equal(in.fetcher.Problems(k.now.Request), k.problems)) {
				continue
			}
			k.filled = next
			if k.now.Request == nil { // invalid now: the last valid version gets the new keys
				good := k.now.Object
				// not the location of the invalid version
				good.Request = next
				good.Target = next.Target
				good.Errors = nil
				put = append(put, good)
			}
			put = append(put, in.filled(k))
		}
		in.attacher.Change(source, put, nil)
	}
}

func sameKeys(a, b *policy.RequestAuthentication) bool {
	return a == b || a != nil && b != nil && slices.EqualFunc(a.Rules, b.Rules,
		func(x, y policy.JWTRule) bool { return x.JWKS == y.JWKS })
}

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
			if k.now.Spec != nil {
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
			if a, ok := k.now.Spec.(*linkerd.Authorization); ok {
				all[ref] = append(all[ref], a.Required...)
			}
		}
	}
	return all
}

// Counted returns the number of objects, and the invalid ones sorted by name.
func (in *Intake) Counted() (n int, invalid []ReadObjects) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, objects := range in.objects {
		n += len(objects)
		for _, k := range objects {
			if len(k.now.Errors) > 0 {
				invalid = append(invalid, k.now)
			}
		}
	}
	slices.SortFunc(invalid, func(a, b ReadObjects) int { return cmp.Compare(a.Ref.String(), b.Ref.String()) })
	return n, invalid
}

// Raw returns the JSON of each object's version in effect, sorted by name.
func (in *Intake) Raw() (all [][]byte) { return in.raw(func(string) bool { return true }) }

// raw is Raw for some sources.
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
			objects = append(objects, named{ref.String(), o.raw})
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
			all = append(all, k.now.Object)
		}
	}
	slices.SortFunc(all, func(a, b policy.Object) int { return cmp.Compare(a.Ref.String(), b.Ref.String()) })
	return all
}
