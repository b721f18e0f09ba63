package policyserver

import (
	"bytes"
	"log/slog"
	"strings"
	"sync"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh/policyserver/watch"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/istio"
	"github.com/chancery-project/chancery/policy/jwt/fetch"
	"github.com/chancery-project/chancery/policy/percluster"
)

// sourceFiles names the file source. Cluster sources have a prefix, so they cannot collide with it.
const sourceFiles = "files"

func sourceOf(cluster string) string { return "cluster " + cluster }

// intakeSource returns the source of an object, given the Source of its status, which may be a place in a file.
func intakeSource(source string) string {
	if strings.HasPrefix(source, sourceOf("")) {
		return source
	}
	return sourceFiles
}

// Intake passes objects, including invalid ones, from their sources to the attacher, which computes each workload's
// policy set. It adds JWT keys as they are fetched, and keeps each object's JSON for export. Its methods are safe for
// concurrent use.
type Intake struct {
	attacher *percluster.Attachers
	fetcher  *fetch.Fetcher

	mu sync.Mutex // guards the rest; held while calling the attacher, to keep updates in order
	// objects has the objects of each source.
	objects map[string]map[policy.Ref]*tracked
	version uint64 // counts changes
	quotas  *quotas
	// complete has the sources that have synced, now or before their objects were stored. completed signals a new one.
	complete  map[string]bool
	completed chan struct{}
}

// tracked is one object of a source. While its latest version is invalid, its last valid one stays in effect.
type tracked struct {
	latest   watch.Read
	inEffect objectVersion
	cost     int // charged to its quota: that of latest, plus that of inEffect if it differs
	jwt      jwtState
}

// objectVersion is one version of an object.
type objectVersion struct {
	json  []byte
	valid bool
	cost  int
}

// newIntake returns an empty Intake, and turns on the attachers' limits on sets. root is the root namespace, which has
// no quota.
func newIntake(attachers *percluster.Attachers, f *fetch.Fetcher, root string, logger *slog.Logger) *Intake {
	attachers.Limit()
	return &Intake{
		attacher: attachers, fetcher: f, objects: map[string]map[policy.Ref]*tracked{},
		quotas: newQuotas(attachers, root, logger), complete: map[string]bool{}, completed: make(chan struct{}, 1),
	}
}

// Put adds or updates an object.
func (in *Intake) Put(source string, r watch.Read) {
	in.mu.Lock()
	defer in.mu.Unlock()
	previous := in.source(source)[r.Ref]
	k := in.admit(source, r)
	if r.Ref.GroupKind() == istio.KindRequest && (k != nil || previous != nil) {
		in.wantKeys()
	}
	if k != nil {
		in.attacher.Put(source, in.fillKeys(k))
	} else {
		in.attacher.Drop(source, r.Ref)
	}
	in.quotas.reopen()
	in.version++
}

// admit stores an object's new version. If its quota refuses that, it removes the object and returns nil. The caller
// holds mu.
func (in *Intake) admit(source string, r watch.Read) *tracked {
	k := in.track(source, r)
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
		in.wantKeys()
	}
	in.attacher.Drop(source, ref)
	in.quotas.reopen()
	in.version++
}

// Replace replaces all objects of a source, or only those of kind, as Ref.GroupKind names it, if that is not empty.
func (in *Intake) Replace(source string, kind string, all []watch.Read) {
	in.mu.Lock()
	defer in.mu.Unlock()
	listed := collect.Set(all, func(r watch.Read) policy.Ref { return r.Ref })
	var gone []policy.Ref
	for ref := range in.source(source) {
		if !listed[ref] && (kind == "" || ref.GroupKind() == kind) {
			in.remove(source, ref)
			gone = append(gone, ref)
		}
	}
	in.quotas.relisted(source, kind)
	var changed []*tracked
	for _, r := range all {
		if previous := in.source(source)[r.Ref]; previous != nil && sameVersion(&previous.latest, &r) {
			continue
		}
		if k := in.admit(source, r); k != nil {
			changed = append(changed, k)
		} else {
			gone = append(gone, r.Ref)
		}
	}
	in.wantKeys()
	put := collect.Map(changed, in.fillKeys)
	in.version++
	in.attacher.Change(source, put, gone) // atomically, so that there is no gap when one denial replaces another
	in.quotas.reopen()
}

func sameVersion(r, o *watch.Read) bool {
	return r.Resource == o.Resource && r.Source == o.Source && bytes.Equal(r.JSON, o.JSON)
}

// source returns the objects of a source, and creates its map if needed. The caller holds mu.
func (in *Intake) source(name string) map[policy.Ref]*tracked {
	if in.objects[name] == nil {
		in.objects[name] = map[policy.Ref]*tracked{}
	}
	return in.objects[name]
}

// track returns the state of an object with a new version. It stores nothing. The caller holds mu.
func (in *Intake) track(source string, r watch.Read) *tracked {
	valid := len(r.Errors) == 0
	k := &tracked{latest: r, jwt: jwtState{lastValid: r.Request}}
	if in.quotas.counts(source, r.Ref) {
		k.cost = cost(&r)
	}
	k.inEffect = objectVersion{json: r.JSON, valid: valid, cost: k.cost}

	previous := in.source(source)[r.Ref]
	if previous == nil {
		return k
	}
	k.jwt.attached = previous.jwt.attached
	if valid {
		return k
	}
	k.jwt.lastValid = previous.jwt.lastValid
	if previous.inEffect.valid && !r.NoFallback {
		k.inEffect = previous.inEffect
		k.cost += previous.inEffect.cost
	}
	return k
}
