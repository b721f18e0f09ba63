package policies

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"sync"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/istio"
	"github.com/chancery-project/chancery/policy/jwt/fetch"
)

// This file owns the way of policies from their sources to the attacher: it puts the keys of tokens into them as these are fetched, and keeps
// what each object said for those who want all.
//
// It refuses to judge: what is not valid is passed on as that. It reads nothing.

// ReadObjects is an object as a source has it now.
type ReadObjects struct {
	policy.Object
	JSON []byte // as Istio has it
}

// Intake takes objects from their sources to the attacher. Its methods are safe for concurrent use.
type Intake struct {
	attacher *attach.Attacher
	fetcher  *fetch.Fetcher

	mu      sync.Mutex // guards all below; held while the attacher is told, so that it hears all in order
	objects map[string]map[policy.Ref]*kept
	changed chan struct{} // closed with the next change
}

// kept is one object of a source.
type kept struct {
	now   ReadObjects
	raw   []byte // of the newest that was valid; of the newest, if none was
	whole bool   // raw was valid
	// good is the newest RequestAuthentication that was valid, filled what the attacher was told of it.
	good, filled *policy.RequestAuthentication
	problems     []policy.Problem // with its keys, as the attacher was told
}

// NewIntake returns an intake that has taken nothing.
func NewIntake(a *attach.Attacher, f *fetch.Fetcher) *Intake {
	return &Intake{attacher: a, fetcher: f, objects: map[string]map[policy.Ref]*kept{}, changed: make(chan struct{})}
}

// Put takes an object, or its new version.
func (in *Intake) Put(source string, r ReadObjects) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.source(source)[r.Ref] = in.keep(source, r)
	if r.Ref.Kind == istio.KindRequest {
		in.want()
	}
	in.attacher.Put(source, in.filled(in.objects[source][r.Ref]))
	in.touched()
}

// Drop takes that an object is gone.
func (in *Intake) Drop(source string, ref policy.Ref) {
	in.mu.Lock()
	defer in.mu.Unlock()
	delete(in.source(source), ref)
	if ref.Kind == istio.KindRequest {
		in.want()
	}
	in.attacher.Drop(source, ref)
	in.touched()
}

// Replace takes all objects of a source, or of one kind where a source has it apart.
func (in *Intake) Replace(source string, kind string, all []ReadObjects) {
	in.mu.Lock()
	defer in.mu.Unlock()
	next := map[policy.Ref]*kept{}
	var news []*kept
	for _, r := range all {
		k := in.source(source)[r.Ref]
		if k == nil || !k.now.same(&r) {
			k = in.keep(source, r)
			news = append(news, k)
		}
		next[r.Ref] = k
	}
	var gone []policy.Ref
	for ref := range in.source(source) {
		if next[ref] == nil && (kind == "" || ref.Kind == kind) {
			delete(in.source(source), ref)
			gone = append(gone, ref)
		}
	}
	maps.Copy(in.source(source), next)
	in.want()
	put := make([]policy.Object, 0, len(news))
	for _, k := range news {
		put = append(put, in.filled(k))
	}
	in.touched()
	in.attacher.Change(source, put, gone) // at one stroke: of a denial that is replaced by another one, one always counts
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

// keep returns an object with what is kept of its former states. Caller holds mu.
func (in *Intake) keep(source string, r ReadObjects) *kept {
	k := &kept{now: r, raw: r.JSON, whole: len(r.Errors) == 0, good: r.Request}
	if was := in.source(source)[r.Ref]; was != nil {
		k.filled = was.filled
		if !k.whole {
			k.good = was.good
		}
		if !k.whole && was.whole {
			k.raw, k.whole = was.raw, true
		}
	}
	return k
}

// want tells the fetcher whose keys are wanted. Caller holds mu.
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

// filled returns an object as the attacher is told of it. Caller holds mu.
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

// Refill tells the attacher of the objects whose keys have changed, or what is wrong with these.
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
			if sameKeys(next, k.filled) && (k.now.Request == nil || slices.Equal(in.fetcher.Problems(k.now.Request), k.problems)) {
				continue
			}
			k.filled = next
			if k.now.Request == nil { // not valid now: its last good state counts, and gets the new keys
				good := k.now.Object
				good.Request, good.Target, good.Errors = next, next.Target, nil // not where the invalid one would be
				put = append(put, good)
			}
			put = append(put, in.filled(k))
		}
		in.attacher.Change(source, put, nil)
	}
}

func sameKeys(a, b *policy.RequestAuthentication) bool {
	return a == b || a != nil && b != nil && slices.EqualFunc(a.Rules, b.Rules, func(x, y policy.JWTRule) bool { return x.JWKS == y.JWKS })
}

// Counted is how many objects there are, and those that are not valid, by name.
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

// Raw returns each object as JSON, the last state that was valid where the newest is not, by name.
func (in *Intake) Raw() (all [][]byte) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, source := range slices.Sorted(maps.Keys(in.objects)) {
		objects := in.objects[source]
		for _, ref := range slices.SortedFunc(maps.Keys(objects), func(a, b policy.Ref) int { return cmp.Compare(a.String(), b.String()) }) {
			all = append(all, objects[ref].raw)
		}
	}
	return all
}

// Objects returns each object as it counts.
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
