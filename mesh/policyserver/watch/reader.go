package watch

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/istio"
)

// requestTimeout limits requests other than watches and full lists.
const requestTimeout = 10 * time.Second

// Read is a parsed policy from a cluster, with its JSON. The JSON has no status, except for a route's Accepted
// conditions.
type Read struct {
	policy.Object
	JSON []byte
}

// Sink receives a cluster's policies. The calls for one kind come in order, never concurrently.
type Sink interface {
	// Parse parses an object of Config.Kinds. It returns false for one that is not a policy, such as a gateway's route,
	// which is treated as absent.
	Parse(data []byte, source string) (policy.Object, bool)
	// Put takes a new or changed object. It is not called for status changes other than a route's acceptance.
	Put(Read)
	Drop(policy.Ref)
	// Replace takes all objects of a kind, at the start and whenever changes may have been missed. A kind without a CRD
	// has none.
	Replace(kind string, all []Read)
	// Advance must call apply, which may call Put, Drop or Replace. The Sink then has every change of the kind up to
	// version, a resourceVersion that is empty if unknown. listed means that version is that of a full list, and
	// replaces the previous version even if it is lower.
	Advance(kind, version string, listed bool, apply func())
	// Changed is called once Write and WriteRoutes can see a change that may outdate a status.
	Changed(kind string)
}

// Config names the cluster to watch.
type Config struct {
	API *kube.API
	// Source is the prefix of each object's Source, such as "cluster east".
	Source  string
	Options istio.Options
	// Kinds are watched besides Istio's.
	Kinds []Kind
	Sink  Sink

	// StatusesPerSecond bounds what Write writes. Default 10.
	StatusesPerSecond int

	Logger *slog.Logger
}

// Reader watches the policies of one cluster.
type Reader struct {
	config            Config
	feeds             []*feed
	limit, routeLimit *rate.Limiter // for the status writes of Write and of WriteRoutes
	budget            budget
}

// New returns a Reader. It does not contact the API server before Run.
func New(c Config) (*Reader, error) {
	r := &Reader{config: c, limit: newLimiter(c.StatusesPerSecond), routeLimit: newLimiter(c.StatusesPerSecond)}
	for _, k := range slices.Concat(istioKinds, c.Kinds) {
		f := &feed{r: r, kind: k, log: c.Logger.With("resource", k.resourceName()), known: map[policy.Ref]*entry{}}
		f.watch = kube.KindWatch{OnAbsent: f.miss, WrapRun: f.follow, Hint: f.hint, Logger: f.log}
		c.API.WatchKind(kube.JSONKind[object](k.Group, k.Kind, k.Resource, k.Versions...), &f.watch, f.newWatch)
		if len(k.Versions) == 0 {
			return nil, fmt.Errorf("kind %s has no versions", k.Name())
		}
		r.feeds = append(r.feeds, f)
	}
	return r, nil
}

// Kinds names the watched kinds.
func (r *Reader) Kinds() []string {
	return collect.Map(r.feeds, func(f *feed) string { return f.kind.Name() })
}

// Run watches until ctx is canceled.
func (r *Reader) Run(ctx context.Context) error {
	var g sync.WaitGroup
	for _, f := range r.feeds {
		g.Go(func() { f.watch.Run(ctx) })
	}
	g.Wait()
	return nil
}

// Failures describes the kinds that have been unreadable for at least long.
func (r *Reader) Failures(long time.Duration) (all []string) {
	for _, f := range r.feeds {
		if why := f.failure(long); why != "" {
			all = append(all, why)
		}
	}
	return all
}

// Failing names the kinds that cannot be read now, or have never been read.
func (r *Reader) Failing() (kinds []string) {
	for _, f := range r.feeds {
		failing := f.failure(0) != ""
		f.mu.Lock()
		if failing || !f.read {
			kinds = append(kinds, f.kind.Name())
		}
		f.mu.Unlock()
	}
	return kinds
}

// Absent names the kinds of which the cluster has no definition.
func (r *Reader) Absent() (kinds []string) {
	for _, f := range r.feeds {
		if f.watch.Absent() {
			kinds = append(kinds, f.kind.Name())
		}
	}
	return kinds
}

// Identify returns the apiVersion and UID of an object of the cluster, or false if it is unknown.
func (r *Reader) Identify(ref policy.Ref) (apiVersion, uid string, ok bool) {
	f := collect.Find(r.feeds, func(f *feed) bool { return f.kind.Name() == ref.GroupKind() })
	if f == nil {
		return "", "", false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if e := f.known[ref]; e != nil {
		return f.client.APIVersion().String(), e.uid, true
	}
	return "", "", false
}

// entry is what a feed remembers of an object, to detect changes and to write its status.
type entry struct {
	digest     [sha256.Size]byte // of Read.JSON
	uid        string
	resource   string // resourceVersion
	generation int64
	status     status
	parents    []json.RawMessage // of a route's spec
	last       lastWrite
	fits       *Outcome // an outcome that this version's status is known to show; saves computing the status again
}

// lastWrite is the last status that this Reader wrote to an object.
type lastWrite struct {
	at         time.Time
	generation int64
	outcome    *Outcome
}

// feed follows the objects of one kind.
type feed struct {
	r     *Reader
	kind  Kind
	watch kube.KindWatch
	log   *slog.Logger

	mu     sync.Mutex // guards the rest
	read   bool       // the Sink has received a full list
	known  map[policy.Ref]*entry
	upTo   string           // resourceVersion of the list that the sink gets next
	client *rest.RESTClient // for the API version that is watched, or was watched last
}

func (f *feed) sink() Sink { return f.r.config.Sink }

// newWatch returns the watch of one API version.
func (f *feed) newWatch() *kube.Watch {
	return &kube.Watch{
		Put: f.put, Drop: f.drop, Replace: f.replace, Version: f.version, Logger: f.log,
		ListTrim: func() func(runtime.Object) runtime.Object { return f.r.budget.begin(f) },
	}
}

// follow runs the watch of the version that the cluster serves.
func (f *feed) follow(ctx context.Context, w *kube.Watch) {
	f.mu.Lock()
	f.client = w.Client.(*rest.RESTClient)
	f.mu.Unlock()
	w.Run(ctx)
	f.r.budget.end(f)
}

// miss records that the cluster has no CRD for the kind, and so no objects.
func (f *feed) miss() {
	f.mu.Lock()
	f.upTo = "" // there is nothing that could be older
	f.mu.Unlock()
	f.log.Info("the cluster has no CRD for this kind, so it has no such policies", "kind", f.kind.Name())
	f.replace(nil)
}

// hint says what an operator can do about an error.
func (f *feed) hint(err error) error {
	if apierrors.IsForbidden(err) {
		return fmt.Errorf("%w; the server's service account needs get, list and watch on API group %s (see %s)",
			err, f.kind.Group, f.kind.manifests())
	}
	return err
}

// failure describes the watch's error if that has lasted for at least long. Otherwise it returns "".
func (f *feed) failure(long time.Duration) string {
	since, err := f.watch.Failing()
	if err == nil || time.Since(since) < long {
		return ""
	}
	return fmt.Sprintf("cannot read %s from %s since %s: %.300s",
		f.kind.resourceName(), f.r.config.Source, text.Time(since), strings.ToValidUTF8(err.Error(), "?"))
}

// parse parses an object. The entry is nil if the object is not a policy. An object that makes the parser panic becomes
// an invalid policy.
func (f *feed) parse(o *object) (r Read, e *entry) {
	err := kube.Survive(func() { r, e = f.parseAsIs(o) })
	if err == nil {
		return r, e
	}
	f.log.Error("cannot parse a policy", "namespace", o.Namespace, "name", o.Name, "reason", err.Error())
	o.discardSpec()
	r, e = f.parseAsIs(o)
	r.Errors = []policy.Problem{{Message: err.Error()}}
	return r, e
}

// parseAsIs does the work of parse, without recovering from a panic.
func (f *feed) parseAsIs(o *object) (Read, *entry) {
	c := &f.r.config
	r := Read{JSON: o.text(&f.kind)}
	ours := true
	if f.kind.isIstio() {
		r.Object = c.Options.ParseJSON(r.JSON, c.Source)
	} else {
		r.Object, ours = c.Sink.Parse(r.JSON, c.Source)
		if !ours {
			return Read{}, nil
		}
	}
	r.Ref = f.kind.ref(o.Namespace, o.Name)
	r.Resource = o.ResourceVersion
	if o.unread {
		r.Errors = []policy.Problem{{Message: fmt.Sprintf(
			"not read: the policies of namespace %s take more than %d MiB", o.Namespace, maxListedBytes>>20)}}
	}
	e := &entry{
		digest: sha256.Sum256(r.JSON), uid: string(o.UID), resource: o.ResourceVersion, generation: o.Generation,
		status: o.Status,
	}
	if f.kind.isRoute() {
		e.parents = o.parents()
	}
	return r, e
}

// version receives a resourceVersion from the watch. If listed is set, it belongs to the list that replace gets next,
// and is kept until then. Otherwise the Sink learns of it at once.
func (f *feed) version(version string, listed bool) {
	if listed {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.upTo = version
		return
	}
	f.sink().Advance(f.kind.Name(), version, false, func() {})
}

// put handles an added or modified object. The Sink gets the object only if its JSON has changed.
func (f *feed) put(x runtime.Object) {
	o, ok := x.(*object)
	if !ok {
		return
	}
	r, e := f.parse(o)
	if e == nil {
		f.drop(o) // it may have been a policy before
		return
	}
	f.watch.ClearFailure()
	f.mu.Lock()
	previous := f.known[r.Ref]
	f.mu.Unlock()
	differs := previous == nil || previous.digest != e.digest
	f.sink().Advance(f.kind.Name(), o.ResourceVersion, false, func() {
		if differs {
			f.sink().Put(r)
		}
	})
	// Record the version only now, so that anyone who sees it knows that the callbacks have run.
	f.mu.Lock()
	if previous != nil {
		e.last = previous.last // read only now, because Write may have updated it since the lookup above
	}
	f.known[r.Ref] = e
	f.mu.Unlock()
	if differs || !f.kind.isIstio() {
		f.sink().Changed(f.kind.Name())
	}
}

// drop handles an object that was deleted or is no longer a policy.
func (f *feed) drop(x runtime.Object) {
	o, ok := x.(*object)
	if !ok {
		return
	}
	ref := f.kind.ref(o.Namespace, o.Name)
	f.mu.Lock()
	known := f.known[ref] != nil
	f.mu.Unlock()
	if !known {
		f.version(o.ResourceVersion, false)
		return
	}
	f.sink().Advance(f.kind.Name(), o.ResourceVersion, false, func() { f.sink().Drop(ref) })
	f.mu.Lock()
	delete(f.known, ref)
	f.mu.Unlock()
	f.sink().Changed(f.kind.Name())
}

// replace handles a full list. An object that still has the same UID keeps the record of its last status write.
func (f *feed) replace(list []runtime.Object) {
	defer f.r.budget.end(f)
	next := make(map[policy.Ref]*entry, len(list))
	all := make([]Read, 0, len(list))
	for _, x := range list {
		o, ok := x.(*object)
		if !ok {
			continue
		}
		if r, e := f.parse(o); e != nil {
			all = append(all, r)
			next[r.Ref] = e
		}
	}
	f.mu.Lock()
	upTo := f.upTo
	f.mu.Unlock()
	f.sink().Advance(f.kind.Name(), upTo, true, func() { f.sink().Replace(f.kind.Name(), all) })
	f.watch.ClearFailure()
	f.mu.Lock()
	for ref, e := range next {
		if previous := f.known[ref]; previous != nil && previous.uid == e.uid {
			e.last = previous.last
		}
	}
	f.known = next
	f.read = true
	f.mu.Unlock()
	f.sink().Changed(f.kind.Name())
}
