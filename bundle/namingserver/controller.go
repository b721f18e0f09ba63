package namingserver

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/kube/namingwatch"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/naming"
)

// Authority is a server's view of its CA.
type Authority interface {
	// Document returns the newest version, and NextDocument a channel that is closed when there is another.
	Document() *document.Document
	NextDocument() <-chan struct{}
}

// Env holds the parts of a server that a Controller needs.
type Env struct {
	Authority  Authority
	Domain     trust.Domain
	Aliases    []trust.Domain // trustDomainAliases
	ActorOf    access.ActorFunc
	RecordRead access.RecordReadFunc
	Logger     *slog.Logger
	Metrics    prometheus.Registerer
	PodWatch   podwatch.Shared // optional
}

// Controller keeps secure naming up to date.
type Controller struct {
	env      Env
	engine   *naming.Engine
	readers  []reader
	domains  map[string]trust.Domain  // by cluster
	changed  func(services ...string) // see OnChange
	counted  prometheus.Counter       // counts the changed services
	snapshot atomic.Pointer[snapshot]
}

// reader watches a cluster that the service registry does not supply.
type reader struct {
	name    string
	cluster *naming.Cluster
	*namingwatch.Reader
}

// Open creates a Controller. It contacts no API server before Run.
func (p *Settings) Open(env Env) (*Controller, error) {
	d := &Controller{env: env, changed: func(...string) {}, counted: prometheus.NewCounter(prometheus.CounterOpts{
		Name: "chancery_naming_changes_total", Help: "Changes to the identities that may serve a service.",
	})}
	d.update()
	c := naming.Config{
		Naming: trust.NewNaming(), Rules: p.rules, RootNamespace: p.root, ClusterDomain: p.clusterDomain,
		Identities: d, Shared: naming.Files,
		Changed: func(services []string) {
			d.counted.Add(float64(len(services)))
			d.changed(services...)
		},
	}
	d.domains = map[string]trust.Domain{}
	for _, one := range p.clusters {
		d.domains[one.name] = one.domain
		c.Clusters = append(c.Clusters, naming.ClusterConfig{Name: one.name, Domain: one.domain})
	}
	var err error
	d.engine, err = naming.New(c)
	if err != nil {
		return nil, fmt.Errorf("naming: %w", err)
	}
	for i, one := range p.clusters {
		if one.fed {
			continue
		}
		pods, err := env.PodWatch.Open(one.name, one.kubeconfig, env.Logger)
		if err != nil {
			return nil, fmt.Errorf("naming.clusters[%d]: %w", i, err)
		}
		r := namingwatch.NewReader(namingwatch.Config{
			Pods: pods, Cluster: d.engine.Cluster(one.name), Logger: env.Logger.With("cluster", one.name),
		})
		d.readers = append(d.readers, reader{one.name, d.engine.Cluster(one.name), r})
	}
	d.register()
	return d, nil
}

// OnChange sets the function that receives changed services, or no names once everything has synced. Call it before
// Run.
func (d *Controller) OnChange(f func(services ...string)) { d.changed = f }

// Source returns the lookup for the clients of a cluster.
func (d *Controller) Source() func(cluster, service string) ([]string, trust.NamingStanding) {
	return func(cluster, service string) ([]string, trust.NamingStanding) {
		list, standing := d.engine.LookupIn(cluster, service)
		ids := make([]string, 0, len(list))
		for _, id := range list {
			ids = append(ids, id.String())
		}
		return ids, standing
	}
}

// InheritsIn reports whether a cluster's clients can have a service's identity only from the list of all clusters, and
// not from their own cluster's.
func (d *Controller) InheritsIn(cluster, service, id string) bool {
	return d.engine.InheritsIn(cluster, service, id)
}

// Conflicts describes the services whose identities differ between clusters, sorted.
func (d *Controller) Conflicts() []string {
	return d.engine.Conflicts()
}

// Cluster returns the part of the engine that receives a cluster's objects.
func (d *Controller) Cluster(name string) *naming.Cluster { return d.engine.Cluster(name) }

// IdentitiesOf returns the SPIFFE ID of a cluster's service account and its aliases, sorted. An invalid name has none.
func (d *Controller) IdentitiesOf(cluster, namespace, account string) (ids []string) {
	id, err := trust.WorkloadID(d.domains[cluster], namespace, account)
	if err != nil {
		return nil
	}
	ids = collect.Map(d.Aliases(id), trust.ID.String)
	slices.Sort(ids)
	return ids
}

// Domains returns the local trust domain and its aliases. The results of IdentitiesOf change only with them.
func (d *Controller) Domains() []trust.Domain { return d.snapshot.Load().aliases.All() }

// Synced reports whether every cluster has been read once, or the others are served without the remaining ones.
func (d *Controller) Synced() bool {
	_, standing := d.engine.Naming().Lookup("")
	return standing != trust.NamingUnread
}

// Run keeps naming up to date until ctx is canceled.
func (d *Controller) Run(ctx context.Context) error {
	if d.Synced() {
		d.changed() // rules alone are known from the start
	}
	g, ctx := errgroup.WithContext(ctx)
	defer time.AfterFunc(clusters.StartupWait, d.engine.Proceed).Stop()
	g.Go(func() error { return d.engine.Run(ctx) })
	g.Go(func() error { return d.follow(ctx) })
	for _, r := range d.readers {
		g.Go(func() error { return r.Run(ctx) })
	}
	return g.Wait()
}

// pollInterval is how often the authority document is checked without a signal.
const pollInterval = time.Second

// follow applies the document's changes to aliases and revocations.
func (d *Controller) follow(ctx context.Context) error {
	var seen uint64
	return task.Loop{Every: pollInterval, Changed: task.Signals{d.env.Authority.NextDocument}}.Run(ctx, task.Do(func() {
		if v := d.env.Authority.Document().Version; v != seen {
			seen = v
			if d.update() { // recomputes every list, so skip unrelated versions
				d.engine.Refresh()
			}
		}
	}))
}

// snapshot holds what naming needs from one version of the document.
type snapshot struct {
	aliases trust.Aliases
	tainted bool              // a local authority is tainted
	before  time.Time         // the latest expiry of a revocation of all that was issued before some time
	revoked map[trust.ID]bool // revoked identities
}

// update reads the aliases and revocations from a new version of the document, and reports whether they changed.
func (d *Controller) update() (news bool) {
	doc := d.env.Authority.Document()
	others := slices.Clone(d.env.Aliases)
	if b, err := doc.Bundle(d.env.Domain); err == nil {
		others = append(others, b.Domain())
		for _, k := range b.MigrationBundles() {
			others = append(others, k.Domain())
		}
	}
	next := &snapshot{revoked: map[trust.ID]bool{}}
	var err error
	next.aliases, err = trust.NewAliases(d.env.Domain, others...)
	if err != nil {
		d.env.Logger.Error("secure naming is using only the trust domain from the config", "reason", err.Error())
		next.aliases, _ = trust.NewAliases(d.env.Domain)
	}
	if state := doc.Of(d.env.Domain); state != nil {
		next.tainted = slices.ContainsFunc(state.Authorities, func(a document.Authority) bool { return a.Tainted != nil })
		for i := range state.Revocations {
			next.take(&state.Revocations[i])
		}
	}
	previous := d.snapshot.Swap(next)
	return previous == nil || !previous.equal(next)
}

func (w *snapshot) equal(o *snapshot) bool {
	return w.tainted == o.tainted && w.before.Equal(o.before) && maps.Equal(w.revoked, o.revoked) &&
		slices.Equal(w.aliases.All(), o.aliases.All())
}

// forever is the expiry of a permanent revocation.
var forever = time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)

// take adds a revocation of an identity, or of everything issued before some time. One by serial or node does not
// affect an identity.
func (w *snapshot) take(r *document.Revocation) {
	switch {
	case r.SPIFFEID != "" && r.Restored == nil:
		if id, err := trust.ParseID(r.SPIFFEID); err == nil {
			for _, other := range w.aliases.Equivalent(id) {
				w.revoked[other] = true
			}
		}
	case r.SPIFFEID == "" && r.IssuedBefore != nil && r.Node == "":
		until := forever
		if r.Until != nil {
			until = *r.Until
		}
		w.before = clock.Later(w.before, until)
	}
}

// Aliases returns an identity in each alias of its trust domain.
func (d *Controller) Aliases(id trust.ID) []trust.ID { return d.snapshot.Load().aliases.Equivalent(id) }

// Revoked reports whether an identity gets no grace period: a local authority is tainted, so that anyone could hold it,
// or the identity or everything issued before some time is revoked.
func (d *Controller) Revoked(id trust.ID) bool {
	w := d.snapshot.Load()
	barred := w.tainted || w.revoked[id] || time.Now().Before(w.before)
	return w.aliases.Has(id.Domain()) && barred
}

// maxFormer limits the uses that Former lists.
const maxFormer = 20

// Former returns the objects and rules that name a trust domain literally, for a migration that leaves it. Service
// accounts migrate automatically.
func (d *Controller) Former(from trust.Domain) (uses []planner.Use) {
	objects, ids, all := d.engine.Saying(from, maxFormer)
	for i, o := range objects {
		uses = append(uses, planner.Use{Kind: "names", Who: o, Detail: ids[i].String()})
	}
	if all > len(uses) {
		uses = append(uses, planner.Use{Kind: "names", Who: "objects and rules of secure naming", Detail: "in total",
			Count: uint64(all)})
	}
	return uses
}

// Pods returns at most the given number of watched pods, by cluster.
func (d *Controller) Pods(most int) map[string][]naming.Pod {
	all := map[string][]naming.Pod{}
	for cluster := range d.domains {
		all[cluster] = d.engine.Cluster(cluster).Pods(most)
		most -= len(all[cluster])
	}
	return all
}

// Problems is the health check of the watches.
func (d *Controller) Problems() []health.Finding {
	var all []health.Finding
	grace := health.Grace("naming.failing")
	if !d.Synced() {
		all = append(all, health.Finding{ID: health.NamingUnread, Severity: health.Unknown})
		grace = 0
	}
	lasting := d.failures(grace)
	return slices.Concat(all, health.RetryingExcept(d.failures(0), lasting),
		health.Warn("naming.failing", "secure naming", "is stale", lasting...))
}

// failures lists the watches that have failed for at least minAge, or have not synced.
func (d *Controller) failures(minAge time.Duration) (all []string) {
	for _, r := range d.readers {
		failures := r.Failures(minAge)
		for _, t := range failures {
			all = append(all, "cluster "+r.name+": "+t)
		}
		if unread := r.cluster.Unread(); len(unread) > 0 && len(failures) == 0 {
			all = append(all, fmt.Sprintf("cluster %s: not synced yet: %v", r.name, unread))
		}
	}
	return all
}

func (d *Controller) register() {
	gauge := func(name, help string, labels prometheus.Labels, count func() int) {
		opts := prometheus.GaugeOpts{Name: name, Help: help, ConstLabels: labels}
		d.env.Metrics.MustRegister(prometheus.NewGaugeFunc(opts, func() float64 { return float64(count()) }))
	}
	d.env.Metrics.MustRegister(d.counted)
	limits.DeclareCapacity(d.env.Metrics, "naming_namespace_pairs", d.engine.PairsUsage)
	gauge("chancery_naming_services", "Services with secure naming data.", nil, func() int {
		n, _ := d.engine.Size()
		return n
	})
	gauge("chancery_naming_leaving",
		"Identities that are still allowed to serve a service although no object or rule names them any more.",
		nil, func() int {
			_, n := d.engine.Size()
			return n
		})
	for _, r := range d.readers {
		labels := prometheus.Labels{"cluster": r.name}
		gauge("chancery_naming_cluster_unread",
			"Resource kinds of the cluster that have never synced. No secure naming data is served until this is 0.",
			labels, func() int { return len(r.cluster.Unread()) })
		gauge("chancery_naming_cluster_failing",
			"Resource kinds of the cluster whose watch is failing. Cached data is used for them.",
			labels, func() int { return len(r.Failures(0)) })
	}
}

// maxListed is the number of identities at which the engine truncates a service's list.
const maxListed = 1000

// MigrationBreaks describes the services that other identities could serve after a migration.
func (d *Controller) MigrationBreaks(to trust.Domain) (all []string) {
	if slices.Contains(d.Domains(), to) {
		return nil
	}
	if !d.Synced() {
		return []string{"secure naming cannot be checked, because its clusters have not synced"}
	}
	own := d.env.Authority.Document().CurrentDomain(d.env.Domain)
	for _, service := range d.engine.Naming().Services() {
		ids := d.engine.Naming().Allowed(service)
		count := len(ids)
		for _, id := range ids {
			switch {
			case id.Domain() == own && !slices.Contains(ids, id.WithDomain(to)):
				count++
			case id.Domain() == to && !slices.Contains(ids, id.WithDomain(own)):
				all = append(all, fmt.Sprintf("secure naming of %s: %s would become a local identity; remove it, or "+
					"write it in %s", service, id, own))
			}
		}
		if count > maxListed {
			all = append(all, fmt.Sprintf("secure naming of %s: it would have %d identities, and the limit is %d; "+
				"split the service", service, count, maxListed))
		}
	}
	return all
}
