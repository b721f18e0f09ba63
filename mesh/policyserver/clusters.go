package policyserver

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/mesh/policyserver/watch"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/istio"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/policy/parse"
)

// clusterReader passes the policies of one cluster to the intake.
type clusterReader struct {
	cluster
	*watch.Reader
	source    string
	parser    parse.Parser
	intake    *Intake
	revisions *ResourceVersions

	changes       atomic.Uint64 // counts the changes that may outdate a status
	routesChanged chan struct{} // wakes the writer of the routes' statuses

	mu       sync.Mutex      // guards what follows
	read     map[string]bool // the kinds that have been listed
	relisted map[string]bool // the kinds listed since the watches last started
}

// newClusterReader returns a reader that has not contacted its cluster yet.
func newClusterReader(
	c cluster, api *kube.API, parser parse.Parser, in *Intake, revisions *ResourceVersions, logger *slog.Logger,
) (_ *clusterReader, err error) {
	r := &clusterReader{
		cluster: c, source: sourceOf(c.name), parser: parser, intake: in, revisions: revisions,
		read: map[string]bool{}, relisted: map[string]bool{}, routesChanged: make(chan struct{}, 1),
	}
	r.Reader, err = watch.New(watch.Config{
		API: api, Source: r.source, Logger: logger.With("cluster", c.name),
		Options: istioOptions(parser), Kinds: linkerdKinds(parser.Linkerd), Sink: r,
	})
	if err != nil {
		return nil, err
	}
	r.dropUnwatched()
	revisions.AddCluster(c.name, r.Failing)
	return r, nil
}

func istioOptions(p parse.Parser) istio.Options {
	return istio.Options{DefaultNamespace: p.DefaultNamespace, RootNamespace: p.RootNamespace}
}

// linkerdKinds returns the kinds to watch besides Istio's. They need further permissions, so there are none without the
// group `linkerd`.
func linkerdKinds(settings *linkerd.Settings) (all []watch.Kind) {
	if settings == nil {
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
func (r *clusterReader) dropUnwatched() {
	for _, k := range linkerd.Kinds {
		if kind := (policy.Ref{Group: k.Group, Kind: k.Kind}).GroupKind(); !slices.Contains(r.Kinds(), kind) {
			r.intake.Replace(r.source, kind, nil)
		}
	}
}

// Parse parses an object of the cluster, and returns false if it is not a policy.
func (r *clusterReader) Parse(data []byte, source string) (policy.Object, bool) {
	return parseKnown(r.parser, data, source)
}

// Put passes a new or changed object to the intake.
func (r *clusterReader) Put(o watch.Read) { r.intake.Put(r.source, o) }

// Drop removes an object from the intake.
func (r *clusterReader) Drop(ref policy.Ref) { r.intake.Drop(r.source, ref) }

// Advance calls apply and records the resourceVersion of that change, atomically.
func (r *clusterReader) Advance(kind, version string, listed bool, apply func()) {
	r.revisions.Advance(r.name, kind, version, listed, apply)
}

// Replace replaces all objects of a kind, and marks the cluster as synced once every kind has been listed.
func (r *clusterReader) Replace(kind string, all []watch.Read) {
	r.intake.Replace(r.source, kind, all)
	r.mu.Lock()
	r.read[kind] = true
	r.relisted[kind] = true
	synced := len(r.read) == len(r.Kinds())
	r.mu.Unlock()
	if synced {
		r.intake.markSynced(r.source)
	}
}

// synced reports whether every kind has been listed.
func (r *clusterReader) synced() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.read) == len(r.Kinds())
}

// failures lists the watches that have failed for at least minAge, or have not synced.
func (r *clusterReader) failures(minAge time.Duration) []string {
	all := r.Failures(minAge)
	if len(all) == 0 && !r.synced() {
		all = append(all, r.source+": not synced yet")
	}
	return all
}

// Changed records a change in the cluster. A route waits for its status, so that is written at once.
func (r *clusterReader) Changed(kind string) {
	r.changes.Add(1)
	switch name, _, _ := strings.Cut(kind, "."); name {
	case linkerd.KindServer, linkerd.KindHTTPRoute, linkerd.KindGRPCRoute:
		notify.Wake(r.routesChanged)
	}
}

// relistPause is the least time between two lists of a cluster that a tenant can cause.
const relistPause = 30 * time.Second

// watch runs the cluster's watches. It restarts them when objects that a quota refused would fit, because only the API
// server has those.
func (r *clusterReader) watch(ctx context.Context) error {
	for pause := time.Duration(0); ctx.Err() == nil; pause = relistPause {
		next := time.Now().Add(pause)
		r.mu.Lock()
		r.relisted = map[string]bool{}
		r.mu.Unlock()
		run, stop := context.WithCancel(ctx)
		go task.Loop{Every: pollInterval}.Run(run, task.Do(func() {
			if !time.Now().Before(next) && !r.listing() && r.intake.needsList(r.source) {
				stop()
			}
		}))
		err := r.Run(run)
		stop()
		if err != nil {
			return err
		}
	}
	return nil
}

// listing reports whether the first list of a kind since the last restart is still to come.
func (r *clusterReader) listing() bool {
	never := slices.Concat(r.Absent(), r.Failing())
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.ContainsFunc(r.Kinds(), func(kind string) bool {
		return !r.relisted[kind] && !slices.Contains(never, kind)
	})
}
