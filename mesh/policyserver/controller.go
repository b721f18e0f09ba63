package policyserver

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/kube/webhook"
	"github.com/chancery-project/chancery/mesh/linkerd/pods"
	"github.com/chancery-project/chancery/mesh/meshsync"
	"github.com/chancery-project/chancery/mesh/policyserver/watch"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/istio"
	"github.com/chancery-project/chancery/policy/jwt/fetch"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/policy/percluster"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/trust"
)

// Authority is a server's view of its CA.
type Authority interface {
	webhook.Authority
	// Document returns the newest version, and NextDocument a channel that is closed when there is another.
	Document() *document.Document
	NextDocument() <-chan struct{}
}

// Env holds the parts of a server that a Controller needs.
type Env struct {
	Authority   Authority
	Certificate webhook.Certificate
	Domain      trust.Domain
	Aliases     []trust.Domain // trustDomainAliases
	// Federated returns the federated trust domains in the config. It is optional.
	Federated  func() []trust.Domain
	ActorOf    access.ActorFunc
	RecordRead access.RecordReadFunc
	Naming     interface{ Pods() []policy.Workload } // knows pods besides the subscribed workloads
	KeysFile   string                                // JWKS cache
	GoodFile   string                                // last valid version of each object
	Logger     *slog.Logger
	Metrics    prometheus.Registerer
	// Linkerd is nil without the group `linkerd`. Linkerd's objects are then read only from files, with the defaults.
	Linkerd *linkerd.Settings
	// Proxies is the cluster of the Linkerd proxies; zero if none are served.
	Proxies clusters.Config
	// MeshFiles describes the files that the service registry reads.
	MeshFiles FileSources
	PodWatch  podwatch.Shared // optional
	// Clusters are those whose objects the server may read. See ExportCheckInput.
	Clusters []clusters.Config
}

// Controller keeps policies up to date and reports their status. It is nil if policies are not configured.
type Controller struct {
	denied      []policy.Value // the revoked identities; see denyRevoked
	listing     sync.Mutex     // held while addClusters lists
	env         Env
	settings    *Settings
	views       *percluster.Views // computes each workload's policy set; called the attacher elsewhere
	fetcher     *fetch.Fetcher
	rootsErr    error // see RootsError
	intake      *Intake
	files       *Watcher // may be nil
	meshFile    *Watcher // may be nil
	parse       parse.Parser
	pods        *pods.Index // nil without the group `linkerd`, or without clusters
	podSources  []*pods.Source
	namespaces  []*namespaceWatch
	ignored     []*ignoredKind
	services    *kube.Watch             // nil unless Linkerd proxies are served
	fileObjects map[string][]watch.Read // by path; owned by followFiles
	readers     []*reader
	revisions   ResourceVersions
	reports     func() []meshsync.PolicyReport
	problems    func() []meshsync.PolicyReport // only the reports of a problem
	hook        *webhook.Server                // may be nil
	mesh        meshes
	duplicates  atomic.Pointer[[]string] // objects that files define twice
	stored      string                   // the last contents written to the JWKS cache file
	good        *LastGood
	namesakes   namesakes

	installation *installation // nil unless Linkerd proxies are served
}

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

// Open creates a Controller. It contacts no API server before Run.
func (p *Settings) Open(env Env) (*Controller, error) {
	if p == nil {
		return nil, nil
	}
	d := &Controller{
		env: env, settings: p, fileObjects: map[string][]watch.Read{},
		reports: func() []meshsync.PolicyReport { return nil }, problems: func() []meshsync.PolicyReport { return nil },
	}
	if err := d.openMesh(); err != nil {
		return nil, err
	}
	d.openKeys()
	var sources []percluster.Source
	if len(p.config.Files) > 0 {
		sources = append(sources, percluster.Source{Name: sourceFiles})
		d.files = NewWatcher(FilesConfig{Paths: p.config.Files, Take: d.takeFile, Gone: d.fileGone, Logger: env.Logger})
	}
	for _, c := range p.clusters {
		sources = append(sources, percluster.Source{Name: sourceOf(c.name), Cluster: c.name})
	}
	for _, c := range d.linkerdClusters() {
		sources = append(sources, percluster.Source{Name: namespacesOf(c.name), Cluster: c.name, Namespaces: true})
	}
	d.parse = parse.Parser{
		DefaultNamespace: p.config.DefaultNamespace, RootNamespace: d.mesh.root, Linkerd: env.Linkerd,
	}
	d.views = percluster.New(percluster.Config{
		Mesh: d.meshNow(), Sources: sources, Isolated: p.config.IsolateClusters,
		Resolver: func() attach.Resolver { return d.parse.Resolver() },
	})
	d.intake = newIntake(d.views, d.fetcher)
	d.intake.limit(d.mesh.root, env.Logger)
	d.denyRevoked()
	d.good = NewLastGood(env.GoodFile, env.Logger)
	names := collect.Map(sources, func(s percluster.Source) string { return s.Name })
	d.good.Restore(d.intake, d.parse.ParseJSON, names)
	if err := d.openClusters(); err != nil {
		return nil, err
	}
	if err := d.openPods(); err != nil {
		return nil, err
	}
	if err := errors.Join(d.openNamespaces(), d.openInstallation()); err != nil {
		return nil, err
	}
	if err := d.openHook(); err != nil {
		return nil, err
	}
	d.register()
	limits.DeclareCapacity(env.Metrics, "policy_namespace_set_bytes", d.views.HeldUsage)
	return d, nil
}

func (d *Controller) istioOptions() istio.Options {
	return istio.Options{DefaultNamespace: d.parse.DefaultNamespace, RootNamespace: d.parse.RootNamespace}
}

// Subscribe returns the source from which agents get a workload's policies. It is zero if policies are not configured.
func (d *Controller) Subscribe() meshsync.PolicySource {
	if d == nil {
		return meshsync.PolicySource{}
	}
	return meshsync.PolicySource{Subscribe: d.checkingWaypoints(d.follow), At: d.revisions.At}
}

// Views returns the policies of each cluster, or nil if policies are not configured.
func (d *Controller) Views() *percluster.Views {
	if d == nil {
		return nil
	}
	return d.views
}

// SetReports sets the sources of the agents' policy reports: of all, and a cheaper one for health checks, which need
// only the reports of a problem. Call it before Run.
func (d *Controller) SetReports(all, problems func() []meshsync.PolicyReport) {
	if d != nil {
		d.reports = all
		d.problems = problems
	}
}

// Former returns the objects that name identities of a trust domain, for a migration that leaves it.
func (d *Controller) Former(from trust.Domain) []planner.Use {
	if d == nil {
		return nil
	}
	return FormerUses(d.intake.Objects(), from)
}

// Run keeps policies up to date until ctx is canceled.
func (d *Controller) Run(ctx context.Context) error {
	if d == nil {
		return nil
	}
	g, ctx := errgroup.WithContext(ctx)
	if d.files != nil {
		g.Go(func() error { return d.followFiles(ctx) })
	}
	for _, r := range d.readers {
		g.Go(func() error { return r.run(ctx) })
	}
	for _, s := range d.podSources {
		g.Go(func() error { return s.Run(ctx) })
	}
	watch := func(run func(context.Context)) { g.Go(func() error { run(ctx); return nil }) }
	for _, w := range d.namespaces {
		watch(w.Run)
	}
	for _, k := range d.ignored {
		watch(k.watch.Run)
	}
	if d.services != nil {
		watch(d.services.Run)
	}
	if d.installation != nil {
		watch(d.installation.Run)
	}
	defer time.AfterFunc(clusters.StartupWait, d.intake.useStored).Stop()
	g.Go(func() error { return d.fetcher.Run(ctx) })
	g.Go(func() error { return d.followKeys(ctx) })
	g.Go(func() error { return d.good.Keep(ctx, d.intake) })
	g.Go(func() error { return d.followMesh(ctx) })
	g.Go(func() error { return d.hook.Run(ctx) })
	return g.Wait()
}

// failures lists the sources that have failed for at least minAge, or have not synced.
func (d *Controller) failures(minAge time.Duration) []string {
	return append(d.sourceFailures(minAge), d.missingKeys()...)
}

// sourceFailures returns the same as failures, except for the JWKS that cannot be fetched.
func (d *Controller) sourceFailures(minAge time.Duration) (all []string) {
	if d.files != nil {
		all = append(all, d.files.Failures(minAge)...)
		if len(all) == 0 && !d.files.Synced() {
			all = append(all, "files: not synced yet")
		}
	}
	if duplicates := d.duplicates.Load(); duplicates != nil {
		all = append(all, *duplicates...)
	}
	if d.meshFile != nil {
		all = append(all, d.meshFile.Failures(minAge)...)
	}
	for _, r := range d.readers {
		all = append(all, r.failures(minAge)...)
	}
	for _, s := range d.podSources {
		all = append(all, s.Failures(minAge)...)
	}
	for _, w := range d.namespaces {
		all = append(all, watchFailures(w.Watch, w.source, minAge)...)
	}
	all = append(all, d.serviceFailures(minAge)...)
	all = append(all, d.unserved()...)
	closed := d.views.Closed()
	all = append(all, closed[:min(len(closed), maxNamed)]...)
	var outdated []string
	for _, r := range d.problems() {
		if r.Failure != "" {
			outdated = append(outdated, fmt.Sprintf("workload %s of %s keeps its previous policies: %s",
				r.Workload, r.Agent, r.Failure))
		}
	}
	slices.Sort(outdated)
	return append(all, outdated[:min(len(outdated), maxNamed)]...)
}

// serves reports whether the agents of a cluster get policies.
func (d *Controller) serves(cluster string) bool {
	return d.views.Known(cluster) && (d.pods == nil || d.pods.Listed(cluster))
}

// unread reports whether no agent gets policies yet.
func (d *Controller) unread() bool {
	return !d.serves("") && !slices.ContainsFunc(d.views.Clusters(), d.serves)
}
