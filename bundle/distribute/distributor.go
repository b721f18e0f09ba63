package distribute

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/sync/hub"
)

// announceTime is how long an imported issuer waits for agents and other replicas to have its CRL.
const announceTime = 10 * time.Second

// Distributor assembles and runs the parts that send bundles and CRLs to agents.
type Distributor struct {
	Source  *BundleSource
	Admin   *Admin
	Monitor *Monitor

	config   *Config
	manager  *revocation.Manager
	hub      *hub.Hub
	ledger   *evidence.Ledger
	bundles  *csr.Bundles
	history  *history
	endorser *endorser
	reissue  reissuePace
	sender   *sender
	delivery *delivery
	skips    *skipAuditor
	sidecars *sidecarCRLs
	siblings Siblings
	cutOff   *atomic.Pointer[func() bool] // set by Hierarchy.Follows
}

// Open creates a Distributor. The document's revocations are enforced from this point.
func Open(config Config) *Distributor {
	c := &config
	d := &Distributor{config: c, sidecars: new(sidecarCRLs), cutOff: new(atomic.Pointer[func() bool])}
	d.Source = NewBundleSource(BundlesConfig{
		Domain: c.Domain, Authority: c.Authority, Sealer: c.Sealer, Keys: c.Keys, Logger: c.Logger,
	})
	d.endorser = &endorser{config: c, source: d.Source}
	others := siblings.Open(c.Siblings, siblings.Env{Dir: c.SiblingsDir, CA: d.Source, Logger: c.Logger})
	service := new(siblings.Service)
	d.bundles = csr.NewBundles(d.Source)
	d.ledger = evidence.New(c.forLedger())
	d.skips = &skipAuditor{config: c, ledger: d.ledger}
	d.history = &history{config: c, badMarkLog: rate.Sometimes{Interval: time.Minute}}
	d.hub = hub.New(hub.Config{
		History: d.history, Naming: c.Naming, Extensions: c.Extensions,
		Logger: c.Logger, Ledger: d.ledger, Metrics: c.Metrics,
	})
	d.reissue = reissuePace{config: c, svids: d.hub.SVIDs}
	d.sender = &sender{
		config: c, hub: d.hub, bundles: d.bundles, siblings: others, service: service, reissue: d.reissue,
		federation: federationSigner{config: c, source: d.Source},
	}
	d.delivery = &delivery{
		config: c, hub: d.hub, ledger: d.ledger, sidecars: d.sidecars,
		chosen: d.sender.selection, sending: &d.sender.mu,
	}
	d.sender.onSelect = d.delivery.recordIssuers
	d.manager = revocation.New(revocation.Config{
		Domain: c.Domain, Authority: c.Authority, Issuance: c.Issuance, StatusRecords: c.StatusRecords, Logger: c.Logger,
		Metrics: c.Metrics, Publish: d.sender.publish, Acknowledge: d.acknowledge, RenewalAge: c.RenewalAge,
	})
	held := heldCRLs{config: c, sender: d.sender, manager: d.manager}
	agentless := agentlessClients{ledger: d.ledger, severalClusters: len(c.Clusters) > 1}
	d.siblings = Siblings{
		config: c, set: others, service: service, source: d.Source, sender: d.sender, delivery: d.delivery,
		sidecars: d.sidecars, held: held,
	}
	d.Admin = &Admin{
		config: c, manager: d.manager, sender: d.sender, hub: d.hub, held: held, replicas: replicaProgress{c},
		clusters: clusterProgress{c, d.sender.currentLists}, agentless: agentless,
	}
	d.Monitor = &Monitor{
		config: c, manager: d.manager, sender: d.sender, hub: d.hub, ledger: d.ledger, siblings: others,
		sidecars: d.sidecars, held: held, replicas: replicaProgress{c}, agentless: agentless,
	}
	c.Authority.Activator.Announce(d.announce)
	return d
}

// Run keeps CRLs and agents up to date until ctx is canceled.
func (d *Distributor) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return d.siblings.set.Run(ctx) })
	if len(d.config.Siblings) > 0 {
		g.Go(func() error { return d.delivery.recordSiblingCRLs(ctx) })
	}
	g.Go(func() error {
		d.siblings.set.AwaitFirst(ctx)
		return d.manager.Run(ctx)
	})
	g.Go(func() error {
		return task.Loop{Every: time.Second}.Run(ctx, task.Do(func() { d.hub.PushCheckpoints(time.Now()) }))
	})
	g.Go(func() error { return d.ledger.Run(ctx) })
	g.Go(func() error {
		return task.Loop{Every: time.Second}.Run(ctx, task.Do(func() {
			d.Source.Reconcile()
			d.sender.resend()
			d.delivery.record()
		}))
	})
	return g.Wait()
}

// acknowledge records in this replica's status that it uses doc, with the evidence that doc's rotation needs.
func (d *Distributor) acknowledge(ctx context.Context, doc *document.Document) error {
	d.sender.resend() // the document may have CRLs of other clusters
	d.siblings.awaitFetch(ctx)
	d.delivery.await(ctx)
	state := doc.Domains[d.config.Domain.String()]
	since := uint64(0)
	if state.Rotation != nil {
		since = state.Rotation.Version
	}
	d.skips.audit(state)
	d.ledger.SetSkips(state.Rotation.Skips())
	d.ledger.Exclusions.SetRemoved(removedIssuers(state))
	return d.ledger.Acknowledge(ctx, doc.Version, since, state.Succession().Goal())
}

// removedIssuers returns the issuers that finished root rotations have removed.
func removedIssuers(state *document.DomainState) (ids []string) {
	for _, p := range state.Past {
		if p.Kind == document.KindRoot && p.Phase == document.PhaseRetire &&
			state.Authorities.Get(document.KindIssuer, p.FromIssuer) == nil {
			ids = append(ids, p.FromIssuer)
		}
	}
	return ids
}

// announce waits until connected agents have the CRL of a prepared issuer, without which they would reject its leaves.
// Every other live replica must also report that it has published the CRL and can sign with the key; the error names
// any that has not.
func (d *Distributor) announce(ctx context.Context) error {
	if err := d.manager.Refresh(ctx); err != nil {
		return err
	}
	d.siblings.awaitReports(ctx)
	version := d.config.Authority.Document().Version
	ctx, cancel := context.WithTimeout(ctx, announceTime)
	defer cancel()
	if all, have := d.hub.Wait(ctx); have < all {
		d.config.Logger.Warn("some agents have not acknowledged the new issuer's CRL before its activation",
			"agents", all, "acknowledged", have)
	}
	return d.manager.Acknowledged(ctx, version)
}

// Revoked returns what is revoked now.
func (d *Distributor) Revoked() *revocation.Set {
	if len(d.config.Siblings) == 0 {
		return d.manager.Set()
	}
	return d.manager.Set().Including(d.sender.selection().Revoked)
}

// Ready returns an error until the first search for revoked certificates has ended. Agents get no update before that.
func (d *Distributor) Ready() error {
	if !refreshed(d.manager) {
		return errors.New("the server is still preparing its CRLs, for which it searches its issuance log")
	}
	return nil
}

// refreshed reports whether the first search for revoked certificates has ended.
func refreshed(m *revocation.Manager) bool {
	select {
	case <-m.Refreshed():
		return true
	default:
		return false
	}
}

// Current returns the version of the document whose roots and CRLs are sent to agents in a form that they accept, or 0
// while some are not. It blocks while those are being signed.
func (d *Distributor) Current() uint64 {
	version := d.manager.Current()
	if d.sender.unsigned(d.Source) {
		return 0
	}
	return version
}

// Retry tries to publish now, instead of after the delay that follows a failure.
func (d *Distributor) Retry(ctx context.Context) {
	if refreshed(d.manager) { // Run makes the first attempt, once it has the siblings' CRLs
		_ = d.manager.Refresh(ctx) // Run reports a failure
	}
}
