package policyserver

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/mesh/policyserver/watch"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/policy/parse"
)

// reader watches the policies of one cluster.
type reader struct {
	cluster
	source     string
	controller *Controller
	*watch.Reader

	changes         atomic.Uint64 // counts the changes that may outdate a status
	routesChanged   chan struct{} // wakes the writer of the routes' statuses
	objects, routes task.Failure  // of writing their statuses

	mu       sync.Mutex      // guards what follows
	read     map[string]bool // the kinds that have been listed
	relisted map[string]bool // the kinds listed since the watches last started
}

// openClusters creates a reader for each cluster, without contacting any.
func (d *Controller) openClusters() error {
	for i, c := range d.settings.clusters {
		view, err := d.env.PodWatch.API(c.name, c.kubeconfig)
		if err != nil {
			return fmt.Errorf("policy.clusters[%d]: %w", i, err)
		}
		r := &reader{
			cluster: c, source: sourceOf(c.name), controller: d, read: map[string]bool{},
			relisted: map[string]bool{}, routesChanged: make(chan struct{}, 1),
		}
		r.Reader, err = watch.New(watch.Config{
			View: view, Source: r.source, Logger: d.env.Logger.With("cluster", c.name),
			Options: d.istioOptions(), Kinds: d.linkerdKinds(), Sink: r,
		})
		if err != nil {
			return fmt.Errorf("policy.clusters[%d]: %w", i, err)
		}
		r.dropUnwatched()
		d.watchIgnored(c.name, view)
		d.readers = append(d.readers, r)
		d.revisions.AddCluster(c.name, r.Failing)
	}
	return nil
}

// linkerdKinds returns the kinds to watch besides Istio's. They need further permissions, so there are none without the
// group `linkerd`.
func (d *Controller) linkerdKinds() (all []watch.Kind) {
	if d.env.Linkerd == nil {
		return nil
	}
	for _, k := range linkerd.Kinds {
		kind := watch.Kind{Group: k.Group, Kind: k.Kind, Resource: k.Resource, Versions: k.Versions}
		if k.Kind == linkerd.KindHTTPRoute || k.Kind == linkerd.KindGRPCRoute {
			kind.Controller = linkerd.Controller
			kind.ParentKind = linkerd.KindServer
		}
		all = append(all, kind)
	}
	return all
}

// parseKnown parses an object from an API server, and returns false if it is not a policy.
func parseKnown(p parse.Parser, data []byte, source string) (policy.Object, bool) {
	if !parse.KnownJSON(data) {
		return policy.Object{}, false
	}
	return p.ParseJSON(data, source), true
}

// dropUnwatched removes the restored objects of kinds that are no longer watched, which no list would replace.
func (r *reader) dropUnwatched() {
	for _, k := range linkerd.Kinds {
		if kind := (policy.Ref{Group: k.Group, Kind: k.Kind}).GroupKind(); !slices.Contains(r.Kinds(), kind) {
			r.controller.intake.Replace(r.source, kind, nil)
		}
	}
}

// Parse parses an object of the cluster, and returns false if it is not a policy.
func (r *reader) Parse(data []byte, source string) (policy.Object, bool) {
	return parseKnown(r.controller.parse, data, source)
}

// Put passes a new or changed object to the intake.
func (r *reader) Put(o watch.Read) { r.controller.intake.Put(r.source, o) }

// Drop removes an object from the intake.
func (r *reader) Drop(ref policy.Ref) { r.controller.intake.Drop(r.source, ref) }

// Advance calls apply and records the resourceVersion of that change, atomically.
func (r *reader) Advance(kind, version string, listed bool, apply func()) {
	r.controller.revisions.Advance(r.name, kind, version, listed, apply)
}

// Replace replaces all objects of a kind, and marks the cluster as ready once every kind has been listed.
func (r *reader) Replace(kind string, all []watch.Read) {
	r.controller.intake.Replace(r.source, kind, all)
	r.mu.Lock()
	r.read[kind] = true
	r.relisted[kind] = true
	synced := len(r.read) == len(r.Kinds())
	r.mu.Unlock()
	if synced {
		r.controller.intake.ready(r.source)
	}
}

// synced reports whether every kind has been listed.
func (r *reader) synced() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.read) == len(r.Kinds())
}

// run watches the cluster, and writes the statuses that the config asks for, until ctx is canceled.
func (r *reader) run(ctx context.Context) error {
	var g sync.WaitGroup
	defer g.Wait()
	if r.status || r.linkerdStatus {
		g.Go(func() { r.keepStatuses(ctx, &r.objects, nil, r.synced, r.Write) })
	}
	if r.linkerdStatus {
		g.Go(func() { r.keepStatuses(ctx, &r.routes, r.routesChanged, r.knowsServers, r.WriteRoutes) })
	}
	return r.watch(ctx)
}

// failures lists the watches that have failed for at least minAge, or have not synced.
func (r *reader) failures(minAge time.Duration) []string {
	all := r.Failures(minAge)
	if len(all) == 0 && !r.synced() {
		all = append(all, r.source+": not synced yet")
	}
	return all
}
