package policies

import (
	"context"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/istio/kube"
)

// kinds is the number of policy kinds. A cluster is synced once each has been listed.
const kinds = 3

// reader watches the policies of one cluster.
type reader struct {
	cluster
	source     string
	controller *Controller
	*kube.Reader

	mu     sync.Mutex // guards what follows
	read   map[string]bool
	failed failure // writing statuses
}

// failure is an error and the time when it began.
type failure struct {
	err   error
	since time.Time
}

func (f *failure) note(err error, now time.Time) (news bool) {
	news = (err == nil) != (f.err == nil)
	if err != nil && f.err == nil {
		f.since = now
	}
	f.err = err
	return news
}

// openClusters creates a reader for each cluster, without contacting any.
func (d *Controller) openClusters() error {
	for i, c := range d.settings.clusters {
		cfg, client, err := Connect(c.kubeconfig)
		if err != nil {
			return fmt.Errorf("policy.clusters[%d]: %w", i, err)
		}
		r := &reader{cluster: c, source: sourceOf(c.name), controller: d, read: map[string]bool{}}
		r.Reader, err = kube.New(kube.Config{
			REST: cfg, HTTP: client, Source: r.source, Options: d.istioOptions(), Logger: d.env.Logger.With("cluster", c.name),
			Put:  func(o kube.Read) { d.intake.Put(r.source, ReadObjects{Object: o.Object, JSON: o.JSON}) },
			Drop: func(ref policy.Ref) { d.intake.Drop(r.source, ref) }, Replace: r.replace,
			Tell: d.revisions.Tell(c.name),
		})
		if err != nil {
			return fmt.Errorf("policy.clusters[%d]: %w", i, err)
		}
		d.readers = append(d.readers, r)
		d.revisions.Follow(c.name, r.Failing)
	}
	return nil
}

// replace replaces all objects of a kind, and marks the cluster as ready once every kind has been listed.
func (r *reader) replace(kind string, all []kube.Read) {
	objects := make([]ReadObjects, 0, len(all))
	for _, o := range all {
		objects = append(objects, ReadObjects{Object: o.Object, JSON: o.JSON})
	}
	r.controller.intake.Replace(r.source, kind, objects)
	r.mu.Lock()
	r.read[kind] = true
	synced := len(r.read) == kinds
	r.mu.Unlock()
	if synced {
		r.controller.attacher.Ready(r.source)
	}
}

// synced reports whether every kind has been listed.
func (r *reader) synced() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.read) == kinds
}

func (r *reader) run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return r.Run(ctx) })
	if r.status {
		g.Go(func() error { r.write(ctx); return nil })
	}
	return g.Wait()
}

// Statuses are written after a change, and periodically in case another writer has changed them.
const (
	writeEvery = 2 * time.Second
	writeAgain = time.Minute
)

// write keeps the objects' statuses current while this server is the leader.
func (r *reader) write(ctx context.Context) {
	tick := time.NewTicker(writeEvery)
	defer tick.Stop()
	var seen string
	var last time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if !r.controller.env.Drives() || !r.synced() {
			r.note(nil)
			continue
		}
		if now := r.controller.state(); now != seen || time.Since(last) > writeAgain {
			err := r.Write(ctx, func() []kube.Outcome { return r.controller.outcomes(r.source) })
			if ctx.Err() != nil {
				return
			}
			if r.note(err); err == nil {
				seen, last = now, time.Now()
			}
		}
	}
}

func (r *reader) note(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failed.note(err, time.Now()) && err != nil {
		r.controller.env.Logger.Warn("cannot write policy statuses; retrying", "cluster", r.name, "reason", err.Error())
	}
}

// unwritten returns the error of status writes that have failed for at least long, or "".
func (r *reader) unwritten(long time.Duration) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failed.err == nil || time.Since(r.failed.since) < long {
		return ""
	}
	return fmt.Sprintf("cluster %s: %v", r.name, r.failed.err)
}

// trouble lists the watches that have failed for at least long, or have not synced.
func (r *reader) trouble(long time.Duration) []string {
	all := r.Trouble(long)
	if len(all) == 0 && !r.synced() {
		all = append(all, r.source+": not synced yet")
	}
	return all
}

// state returns a value that changes when any status would.
func (d *Controller) state() string {
	took, rejected := uint64(0), 0
	all := d.reports()
	for _, r := range all {
		if r.Set != nil && r.Acknowledged >= r.Set.Generation {
			took++
		}
		rejected += len(r.Rejections)
	}
	return fmt.Sprint(d.attacher.Generation(), len(all), took, rejected)
}

// outcomes returns the statuses of a source's objects.
func (d *Controller) outcomes(source string) (all []kube.Outcome) {
	reached := RolloutOf(d.reports())
	for _, s := range d.attacher.Statuses(d.env.Pods()) {
		if s.Source != source {
			continue
		}
		o := kube.Outcome{Status: s}
		if r := reached[s.Ref]; r != nil {
			o.Took, o.Of = int(r.Acknowledged), int(r.Agents)
			for _, j := range r.Rejections {
				o.Rejections = append(o.Rejections, text.Shorten(j.GetResource()+": "+j.GetWhy(), maxMessage))
			}
		}
		all = append(all, o)
	}
	return all
}
