// Package namingwatch watches the objects that secure naming needs: Services, EndpointSlices, pods and, if their CRDs
// are installed, Istio's ServiceEntries and WorkloadEntries. It passes the relevant fields to trust/naming and reports
// failures.
//
// A failed request is never treated as an empty list: an unreachable cluster keeps its last known state, and one that
// has never synced contributes nothing.
package namingwatch

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/trust/naming"
)

// Config configures a Reader.
type Config struct {
	Cluster *naming.Cluster
	Logger  *slog.Logger
	// Pods is the server's watch of the cluster's pods, whose client is used to watch the other kinds.
	Pods *podwatch.Watch
}

// watchedKinds are the kinds that secure naming reads, other than pods.
var watchedKinds = map[naming.Kind]*kube.Kind{
	naming.KindService: kube.Services, naming.KindSlice: kube.Slices,
	naming.KindEntry:    kube.JSONKind[customObject](istioGroup, "ServiceEntry", "serviceentries", "v1", "v1beta1"),
	naming.KindWorkload: kube.JSONKind[customObject](istioGroup, "WorkloadEntry", "workloadentries", "v1", "v1beta1"),
}

const istioGroup = "networking.istio.io"

// Reader reads one cluster.
type Reader struct {
	feeds map[string]feed // by resource
}

// feed passes the objects of one kind to the naming engine.
type feed interface {
	Run(context.Context)
	Failing() (since time.Time, err error)
}

// NewReader returns a reader. It does not contact the API server before Run.
func NewReader(c Config) *Reader {
	log := c.Logger.With("for", "secure naming")
	r := &Reader{map[string]feed{"pods": followPods(c)}}
	for kind, watched := range watchedKinds {
		reader := kube.Reader[naming.Object]{
			Parse:   func(o runtime.Object) naming.Object { return parse(kind, o) },
			Put:     c.Cluster.Put,
			Drop:    func(o naming.Object) { c.Cluster.Drop(o.Key()) },
			Replace: func(all []naming.Object) { c.Cluster.Replace(kind, all) },
		}
		w := &kube.KindWatch{Logger: log.With("resource", watched.Resource), OnAbsent: func() { reader.Replace(nil) }}
		c.Pods.API().WatchKind(watched, w, func() *kube.Watch { return reader.Attach(&kube.Watch{Logger: log}) })
		r.feeds[watched.Resource] = w
	}
	return r
}

// Run watches until ctx is canceled.
func (r *Reader) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	for _, f := range r.feeds {
		wg.Go(func() { f.Run(ctx) })
	}
	wg.Wait()
	return nil
}

// Failures returns the resources that have been unreadable for at least the given time, in order.
func (r *Reader) Failures(long time.Duration) (all []string) {
	for resource, f := range r.feeds {
		if since, err := f.Failing(); err != nil && time.Since(since) >= long {
			all = append(all, fmt.Sprintf("%s unreadable since %s: %.300s",
				resource, text.Time(since), strings.ToValidUTF8(err.Error(), "?")))
		}
	}
	slices.Sort(all)
	return all
}

// parse converts an object of a watch. If the spec of a ServiceEntry or WorkloadEntry makes the conversion
// panic, the object counts as invalid, and so names no identity.
func parse(kind naming.Kind, o runtime.Object) (kept naming.Object) {
	panicked := kube.Survive(func() { kept = convert(kind, o) })
	if panicked == nil {
		return kept
	}
	c, isCustom := o.(*customObject) // the other kinds need no parsing, so a panic is a bug
	if !isCustom {
		panic(panicked)
	}
	return convert(kind, &customObject{ObjectMeta: c.ObjectMeta, Spec: []byte(`""`)})
}
