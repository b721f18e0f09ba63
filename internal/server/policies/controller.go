package policies

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr/agents"
	"github.com/chancery-project/chancery/internal/server/admin/access"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/istio"
	"github.com/chancery-project/chancery/policy/jwt/fetch"
	"github.com/chancery-project/chancery/rotate/staged"
	"github.com/chancery-project/chancery/trust"
)

// Env is what a Controller needs of its server.
type Env struct {
	Document func() *document.Document // the newest one
	Domain   trust.Domain
	Aliases  []trust.Domain // trust domains that count as ours, by the config
	Foreign  []trust.Domain // that are federated, by the config
	ActorOf  access.ActorFunc
	Note     access.NoteFunc
	Pods     func() []policy.Workload // that are known, besides those that agents ask for
	KeysFile string                   // where fetched keys are kept over restarts,
	GoodFile string                   // and the last good states of objects
	Drives   func() bool              // this server has the lease
	Own      func() *trust.Identity
	Logger   *slog.Logger
	Metrics  prometheus.Registerer
}

// Controller keeps policies up to date and answers what became of them. Nil where the config has none.
type Controller struct {
	denied   []policy.Value // see denyRevoked
	env      Env
	place    *Settings
	attacher *attach.Attacher
	fetcher  *fetch.Fetcher
	intake   *Intake
	files    *Watcher // nil without
	meshFile *Watcher // nil without
	parse    istio.Options
	texts    map[string][]ReadObjects // of files, by path; of the goroutine of files
	readers  []*reader
	book     Readings
	reports  func() []agents.PolicyReport
	hook     *webhook // nil without
	mesh     meshes
	twice    atomic.Pointer[[]string] // objects of files that are there twice
	stored   string                   // keys, as they are in their file
	good     LastGood
}

// sourceFiles is the source of what lies in files. A cluster's is its name with a word before it, so that none can be the same.
const sourceFiles = "files"

func sourceOf(cluster string) string { return "cluster " + cluster }

// Open makes a desk. It asks no API server anything before Run.
func (p *Settings) Open(env Env) (*Controller, error) {
	if p == nil {
		return nil, nil
	}
	d := &Controller{env: env, place: p, texts: map[string][]ReadObjects{}, reports: func() []agents.PolicyReport { return nil }}
	if err := d.openMesh(); err != nil {
		return nil, err
	}
	if err := d.openKeys(); err != nil {
		return nil, err
	}
	var sources []string
	if len(p.config.Files) > 0 {
		sources = append(sources, sourceFiles)
		d.files = NewWatcher(FilesConfig{Paths: p.config.Files, Take: d.takeFile, Gone: d.fileGone, Logger: env.Logger})
	}
	for _, c := range p.clusters {
		sources = append(sources, sourceOf(c.name))
	}
	d.attacher = attach.New(d.meshNow(), sources...)
	d.denyRevoked()
	d.intake = NewIntake(d.attacher, d.fetcher)
	d.parse = istio.Options{DefaultNamespace: p.config.DefaultNamespace, RootNamespace: d.mesh.root}
	d.good = LastGood{File: env.GoodFile, Logger: env.Logger}
	d.good.Restore(d.intake, d.parse.ParseJSON, sources)
	if err := d.openClusters(); err != nil {
		return nil, err
	}
	if err := d.openHook(); err != nil {
		return nil, err
	}
	d.register()
	return d, nil
}

// Follow says what counts for a workload, for agents; empty where the config has no policies.
func (d *Controller) Follow() agents.PolicySource {
	if d == nil {
		return agents.PolicySource{}
	}
	return agents.PolicySource{Follow: func(w policy.Workload) agents.PolicySubscription { return d.attacher.Follow(w) }, At: d.book.At}
}

// Reported says what agents say of their policies. It is set before Run.
func (d *Controller) Reported(reports func() []agents.PolicyReport) {
	if d != nil {
		d.reports = reports
	}
}

// Former returns the objects that name identities of a trust domain, for a migration that leaves it.
func (d *Controller) Former(from trust.Domain) []staged.Use {
	if d == nil {
		return nil
	}
	return FormerUses(d.intake.Objects(), from)
}

// Run keeps policies up to date until ctx ends.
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
	g.Go(func() error { return d.fetcher.Run(ctx) })
	g.Go(func() error { return d.followKeys(ctx) })
	g.Go(func() error { return d.good.Keep(ctx, d.intake) })
	g.Go(func() error { return d.followMesh(ctx) })
	g.Go(func() error { return d.hook.run(ctx) })
	return g.Wait()
}

// troubling is how long something cannot be read before that is trouble: an API server that starts anew is none.
const troubling = time.Minute

// trouble says what cannot be read now, and could not for so long, and what has not been read yet.
func (d *Controller) trouble(long time.Duration) (all []string) {
	if d.files != nil {
		all = append(all, d.files.Trouble(long)...)
		if len(all) == 0 && !d.files.Whole() {
			all = append(all, "files: not synced yet")
		}
	}
	if twice := d.twice.Load(); twice != nil {
		all = append(all, *twice...)
	}
	if d.meshFile != nil {
		all = append(all, d.meshFile.Trouble(long)...)
	}
	for _, r := range d.readers {
		all = append(all, r.trouble(long)...)
	}
	var untold []string
	for _, r := range d.reports() {
		if r.Trouble != "" {
			untold = append(untold, fmt.Sprintf("workload %s of %s keeps its previous policies: %s",
				r.Workload, r.Agent, r.Trouble))
		}
	}
	slices.Sort(untold)
	all = append(all, untold[:min(len(untold), maxNamed)]...)
	for _, k := range d.fetcher.Status() {
		if k.Error != "" && k.Fetched.IsZero() {
			all = append(all, fmt.Sprintf("keys of issuer %q: %s", k.Issuer+k.URI, k.Error))
		}
	}
	return all
}

// unread reports whether agents are told nothing yet.
func (d *Controller) unread() bool {
	return !d.attacher.Known()
}
