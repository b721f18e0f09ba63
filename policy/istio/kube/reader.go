package kube

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/kube"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/istio"
)

const (
	// crdPollInterval is how often to check whether a cluster has Istio's CRDs yet.
	crdPollInterval = 15 * time.Second
	// crdRetryDelay is the delay after that check fails.
	crdRetryDelay = 3 * time.Second
	// requestTimeout limits requests other than watches and full lists.
	requestTimeout = 10 * time.Second
)

// Read is a policy from a cluster, with its JSON minus the status.
type Read struct {
	policy.Object
	JSON []byte
}

// Config names the cluster to watch and the callbacks. Callbacks for one kind run in order, never concurrently.
type Config struct {
	REST *rest.Config
	HTTP *http.Client
	// Source is the prefix of each object's Source, such as "cluster east".
	Source  string
	Options istio.Options

	// Put is called for each new or changed object, but not for status changes. Drop is called for a deleted one.
	// Replace is called with all objects of a kind, at the start and whenever changes may have been missed; a kind
	// without a CRD has none.
	Put     func(Read)
	Drop    func(policy.Ref)
	Replace func(kind string, all []Read)
	// Tell, if not nil, wraps each call of these. It must call tell, after which the kind is current up to the given
	// resourceVersion (empty if unknown). If all is set, the previous version is void. It is also called when only the
	// version advanced.
	Tell func(kind, version string, all bool, tell func())

	// StatusesPerSecond bounds what Write writes. Default 10.
	StatusesPerSecond int

	Logger *slog.Logger
}

// Reader watches the policies of one cluster.
type Reader struct {
	config  Config
	clients []*rest.RESTClient // of versions
	params  runtime.ParameterCodec
	feeds   []*feed
	limit   *limiter
}

// New returns a Reader. It does not contact the API server before Run.
func New(c Config) (*Reader, error) {
	scheme := runtime.NewScheme()
	cfg := rest.CopyConfig(c.REST)
	cfg.ContentType, cfg.AcceptContentTypes = runtime.ContentTypeJSON, runtime.ContentTypeJSON // custom resources are served as JSON only
	r := &Reader{config: c, limit: newLimiter(c.StatusesPerSecond)}
	for _, v := range versions {
		for kind := range resources {
			scheme.AddKnownTypeWithName(v.WithKind(kind), &object{})
			scheme.AddKnownTypeWithName(v.WithKind(kind+"List"), &objects{})
		}
		metav1.AddToGroupVersion(scheme, v)
		client, err := kube.Group(cfg, c.HTTP, scheme, v)
		if err != nil {
			return nil, fmt.Errorf("creating a client for the policies of %s: %w", c.Source, err)
		}
		r.clients = append(r.clients, client)
	}
	r.params = runtime.NewParameterCodec(scheme)
	for _, kind := range []string{istio.KindAuthorization, istio.KindPeer, istio.KindRequest} {
		r.feeds = append(r.feeds, &feed{r: r, kind: kind, resource: resources[kind], scheme: scheme, log: c.Logger.With("resource", resources[kind]), known: map[policy.Ref]*entry{}})
	}
	return r, nil
}

// Run watches until ctx is canceled.
func (r *Reader) Run(ctx context.Context) error {
	var g sync.WaitGroup
	for _, f := range r.feeds {
		g.Go(func() { f.run(ctx) })
	}
	g.Wait()
	return nil
}

// Whole reports whether every kind has synced once.
func (r *Reader) Whole() bool {
	return !slices.ContainsFunc(r.feeds, func(f *feed) bool {
		f.mu.Lock()
		defer f.mu.Unlock()
		return !f.read
	})
}

// Trouble describes the kinds that have been unreadable for at least long.
func (r *Reader) Trouble(long time.Duration) (all []string) {
	for _, f := range r.feeds {
		if why := f.trouble(long); why != "" {
			all = append(all, why)
		}
	}
	return all
}

// Failing names the kinds that cannot be read now, or were not yet.
func (r *Reader) Failing() (kinds []string) {
	for _, f := range r.feeds {
		failing := f.trouble(0) != ""
		f.mu.Lock()
		if failing || !f.read {
			kinds = append(kinds, f.kind)
		}
		f.mu.Unlock()
	}
	return kinds
}

// Absent names the kinds of which the cluster has no definition.
func (r *Reader) Absent() (kinds []string) {
	for _, f := range r.feeds {
		f.mu.Lock()
		if f.absent {
			kinds = append(kinds, f.kind)
		}
		f.mu.Unlock()
	}
	return kinds
}

// entry is what is kept of an object, to see whether it changed, and for its status.
type entry struct {
	digest     [sha256.Size]byte
	uid        string
	resource   string // resourceVersion
	generation int64
	status     status
	written    time.Time // when its status was last written by us
	fits       *Outcome  // its status says this already
}

// feed follows the objects of one kind.
type feed struct {
	r              *Reader
	kind, resource string
	scheme         *runtime.Scheme
	log            *slog.Logger

	mu     sync.Mutex // guards the rest
	failed error      // of the last list or watch; nil if it worked
	since  time.Time  // when that began
	absent bool       // the cluster has no such definition
	read   bool       // it was read once
	known  map[policy.Ref]*entry
	upTo   string           // resourceVersion of what is about to be told anew
	watch  *kube.Watch      // the one that runs, or the last
	client *rest.RESTClient // of the version that is followed, or was last
}

func (f *feed) run(ctx context.Context) {
	for ctx.Err() == nil {
		client, err := f.served(ctx)
		pause := time.Second
		switch {
		case ctx.Err() != nil:
			return
		case err == errAbsent:
			f.miss()
			pause = crdPollInterval
		case err != nil:
			f.note(hint(err))
			pause = crdRetryDelay
		default:
			f.follow(ctx, client)
		}
		select {
		case <-ctx.Done():
		case <-time.After(backoff.Jitter(pause+pause/8, 1.0/9)): // 1 to 1.25 times pause
		}
	}
}

// errAbsent means that the API server serves a kind in no version.
var errAbsent = errors.New("no such kind")

// served returns a client for the first version that the cluster serves. It returns errAbsent only if there is none, so
// that policies in another version are not missed.
func (f *feed) served(ctx context.Context) (client *rest.RESTClient, err error) {
	for _, client = range f.r.clients {
		asking, cancel := context.WithTimeout(ctx, requestTimeout)
		err = client.Get().Resource(f.resource).VersionedParams(&metav1.ListOptions{Limit: 1}, f.r.params).Do(asking).Error()
		cancel()
		if !apierrors.IsNotFound(err) {
			return client, err
		}
	}
	return nil, f.listed(ctx)
}

// listed returns errAbsent only if API discovery confirms that the kind is not served. A proxy in front of the API
// server can also return 404, and that must not remove policies.
func (f *feed) listed(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	discover := func(path string, kind string, into any) error {
		body, err := f.r.clients[0].Get().AbsPath(path).SetHeader("Accept", runtime.ContentTypeJSON).Do(ctx).Raw()
		if err != nil {
			return fmt.Errorf("API discovery: %w", err)
		}
		var what metav1.TypeMeta
		if err := errors.Join(json.Unmarshal(body, &what), json.Unmarshal(body, into)); err != nil || what.Kind != kind {
			return fmt.Errorf("API discovery: the response from %s is not a valid %s", path, kind)
		}
		return nil
	}
	var groups metav1.APIGroupList
	if err := discover("/apis", "APIGroupList", &groups); err != nil {
		return err
	}
	for _, g := range groups.Groups {
		if g.Name != istio.Group {
			continue
		}
		for _, v := range g.Versions {
			var all metav1.APIResourceList
			if err := discover("/apis/"+v.GroupVersion, "APIResourceList", &all); err != nil {
				return err
			}
			if slices.ContainsFunc(all.APIResources, func(r metav1.APIResource) bool { return r.Name == f.resource }) {
				return fmt.Errorf("the API server advertises %s in %s but returns not found for them",
					f.resource, v.GroupVersion)
			}
		}
	}
	return errAbsent
}

// miss records that the cluster has no CRD for the kind, and so no objects.
func (f *feed) miss() {
	f.mu.Lock()
	first := !f.absent
	f.absent, f.failed, f.upTo = true, nil, "" // there is nothing that could be older
	f.mu.Unlock()
	if first {
		f.log.Info("the cluster has no CRD for this kind, so it has no such policies", "kind", f.kind)
		f.replace(nil)
	}
}

// follow lists and watches until ctx ends, or the definition is gone.
func (f *feed) follow(ctx context.Context, client *rest.RESTClient) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	w := &kube.Watch{
		Client: client, Scheme: f.scheme, Resource: f.resource, Object: &object{}, List: func() runtime.Object { return &objects{} }, Logger: f.log,
		Put: f.put, Drop: f.drop, Replace: f.replace, Version: f.version,
		Hint: func(err error) error {
			if apierrors.IsNotFound(err) {
				stop()
				return err
			}
			f.note(hint(err))
			return hint(err)
		},
	}
	f.mu.Lock()
	f.absent, f.watch, f.client = false, w, client
	f.mu.Unlock()
	w.Run(ctx)
}

// hint says what an operator can do about an error.
func hint(err error) error {
	if apierrors.IsForbidden(err) {
		return fmt.Errorf("%w; the server's service account needs get, list and watch on API group %s (see "+
			"deploy/kubernetes/policy)", err, istio.Group)
	}
	return err
}

func (f *feed) note(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failed == nil && err != nil {
		f.since = time.Now()
	}
	f.failed = err
}

func (f *feed) trouble(long time.Duration) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.watch != nil && f.watch.Err() == nil { // it works again, though nothing was told since
		f.failed = nil
	}
	if f.failed == nil || time.Since(f.since) < long {
		return ""
	}
	return fmt.Sprintf("cannot read %s from %s since %s: %.300s",
		f.resource, f.r.config.Source, text.Time(f.since), strings.ToValidUTF8(f.failed.Error(), "?"))
}

// parse reads an object by the same code as everybody does.
func (f *feed) parse(o *object) (Read, *entry) {
	r := Read{f.r.config.Options.ParseJSON(o.text, f.r.config.Source), o.text}
	r.Resource = o.ResourceVersion
	if r.Ref.Name == "" { // cannot be, as the API server has names
		r.Ref = policy.Ref{Kind: f.kind, Namespace: o.Namespace, Name: o.Name}
	}
	return r, &entry{digest: sha256.Sum256(o.text), uid: string(o.UID), resource: o.ResourceVersion, generation: o.Generation, status: o.Status}
}

// version takes how far a watch has come, or what the list has that is told next.
func (f *feed) version(version string, listed bool) {
	if listed {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.upTo = version
		return
	}
	f.tell(version, false, func() {})
}

// tell runs a callback through Config.Tell, if that is set.
func (f *feed) tell(version string, all bool, tell func()) {
	if f.r.config.Tell == nil {
		tell()
		return
	}
	f.r.config.Tell(f.kind, version, all, tell)
}

func (f *feed) put(x runtime.Object) {
	o, ok := x.(*object)
	if !ok {
		return
	}
	r, e := f.parse(o)
	f.mu.Lock()
	f.failed = nil // a watch that tells works
	was := f.known[r.Ref]
	f.mu.Unlock()
	f.tell(o.ResourceVersion, false, func() {
		if was == nil || was.digest != e.digest {
			f.r.config.Put(r)
		}
	})
	// Record the version only now, so that anyone who sees it knows that the callbacks have run.
	f.mu.Lock()
	if was != nil {
		e.written = was.written // not earlier: the write that made this version may have been noted meanwhile
	}
	f.known[r.Ref] = e
	f.mu.Unlock()
}

func (f *feed) drop(x runtime.Object) {
	o, ok := x.(*object)
	if !ok {
		return
	}
	ref := policy.Ref{Kind: f.kind, Namespace: o.Namespace, Name: o.Name}
	f.tell(o.ResourceVersion, false, func() { f.r.config.Drop(ref) }) // of the deletion
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.known, ref)
}

func (f *feed) replace(list []runtime.Object) {
	next := make(map[policy.Ref]*entry, len(list))
	all := make([]Read, 0, len(list))
	for _, x := range list {
		o, ok := x.(*object)
		if !ok {
			continue
		}
		r, e := f.parse(o)
		all = append(all, r)
		next[r.Ref] = e
	}
	f.mu.Lock()
	upTo := f.upTo
	f.mu.Unlock()
	f.tell(upTo, true, func() { f.r.config.Replace(f.kind, all) })
	f.mu.Lock()
	defer f.mu.Unlock()
	for ref, e := range next {
		if was := f.known[ref]; was != nil {
			e.written = was.written
		}
	}
	f.known, f.read, f.failed = next, true, nil
}
