// Package distribute sends signed roots, CRLs, federated bundles and checkpoints to agents, and handles the admin RPCs
// about revocation and about what agents serve.
//
// A revocation is reported only once it is stored, and the response lists what it does not reach: other replicas' logs,
// lagging agents, and consumers that ignore CRLs.
//
// CRLs that might not cover every issuer under the roots go only to files, because Envoy would reject the other
// issuers' leaves.
//
// Istio's sidecars need a CRL of every CA in a chain, and get it minutes late, through a ConfigMap (istio.go). A root's
// CRL reaches the other CAs in the parent's state or in a sibling's report. Each CA reports while its sidecars may lack
// an issuer's CRL, and no new issuer signs meanwhile. A CA that cannot rule out an unknown issuer withdraws its
// sidecars' CRLs.
package distribute

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"log/slog"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

// Config configures a Distributor.
type Config struct {
	Domain         trust.Domain
	Authority      *authority.Manager
	Sealer         *keys.Sealer        // opens the bundle key
	Keys           keys.Store          // or holds it; nil without one
	Issuance       *issuelog.Log       // nil without one
	StatusRecords  *statusrecord.Store // replica status records
	Log            *audit.Log
	ReissueRate    int       // most SVIDs per second; 0 for the default
	Nodes          []string  // the Kubernetes nodes on which this replica has run
	KeyStores      KeyStores // may be nil
	AwaitDelivered bool      // passed on to evidence.Config
	ConsumersFile  string    // keeps the consumers across restarts, with a journal beside it; optional
	Clusters       []string  // configured cluster names
	Own            OwnCertificate
	Profile        *ca.Profile   // workload profile; nil for the default lifetimes
	RenewalAge     time.Duration // see revocation.Config
	ActorOf        access.ActorFunc
	// Naming returns the identities that may serve a service, for the agents of a cluster; nil disables it.
	Naming func(cluster, service string) ([]string, trust.NamingStanding)
	// Extensions supply further resources for agents.
	Extensions []hub.Extension
	// Siblings are the other CAs under the same roots. Their last good CRLs are kept in SiblingsDir.
	Siblings    []siblings.Config
	SiblingsDir string
	Logger      *slog.Logger
	Metrics     prometheus.Registerer
}

// KeyStores limit how fast the issuer signs.
type KeyStores interface {
	SignRate() float64 // in signatures per second
}

// OwnCertificate is that of the server.
type OwnCertificate interface {
	evidence.OwnCertificate
	Serial() string // in hex; empty if there is none
}

// Distributor sends bundles and CRLs to agents and handles the revocation RPCs.
type Distributor struct {
	chanceryv1.UnimplementedAdminServer
	config     Config
	manager    *revocation.Manager
	hub        *hub.Hub
	ledger     *evidence.Ledger
	badMarkLog rate.Sometimes // limits warnings about invalid high-water marks
	source     *BundleSource
	bundles    *csr.Bundles
	sent       sent
	delivery   delivery
	phase      acknowledgedPhase
	siblings   *siblings.Set
	service    siblings.Service
}

// sent is the last update sent to agents.
type sent struct {
	mu         notify.Mutex // guards all fields; held while signing and sending
	lists      *revocation.Lists
	bundle     *chanceryv1.SignedBundle // nil if it was sent without a signature
	federation federation
	federated  *chanceryv1.SignedFederation // the federated bundles that were sent; nil if none were
	newIssuer  time.Time                    // when the CRL of an issuer first appeared, other than at the start
	portion    *document.Portion            // the identities that were told to renew at once; nil if there are none
	selected   selected
	selection  atomic.Pointer[siblings.Selection] // the CRLs that proxies get; read without mu

	// Set once, and used without mu.
	sidecars atomic.Pointer[Sidecars]
	cutOff   atomic.Pointer[func() bool] // reports whether the parent is unreachable; set by Hierarchy.Follows
}

const (
	// announceTime is how long an imported issuer waits for agents and other replicas to have its CRL.
	announceTime = 10 * time.Second
	// maxLogs is how many issuance logs agents track.
	maxLogs = 100
)

// Open creates a Distributor. The document's revocations are enforced from this point.
func Open(c Config) *Distributor {
	d := &Distributor{config: c, badMarkLog: rate.Sometimes{Interval: time.Minute}}
	d.source = NewBundleSource(BundlesConfig{
		Domain: c.Domain, Authority: c.Authority, Sealer: c.Sealer, Keys: c.Keys, Logger: c.Logger,
	})
	d.siblings = siblings.Open(c.Siblings, siblings.Env{Dir: c.SiblingsDir, CA: d.source, Logger: c.Logger})
	d.bundles = csr.NewBundles(d.source)
	d.ledger = evidence.New(d.consumers())
	d.hub = hub.New(hub.Config{
		History: d, Naming: c.Naming, Extensions: c.Extensions,
		Logger: c.Logger, Ledger: d.ledger, Metrics: c.Metrics,
	})
	d.manager = revocation.New(revocation.Config{
		Domain: c.Domain, Authority: c.Authority, Issuance: c.Issuance, StatusRecords: c.StatusRecords, Logger: c.Logger,
		Metrics: c.Metrics, Publish: d.publish,
		Acknowledge: d.acknowledge, RenewalAge: c.RenewalAge,
	})
	c.Authority.Activator.Announce(d.announce)
	return d
}

func (d *Distributor) state() *document.DomainState {
	return d.config.Authority.Document().Of(d.config.Domain)
}

// Revoked returns what is revoked now.
func (d *Distributor) Revoked() *revocation.Set {
	if len(d.config.Siblings) == 0 {
		return d.manager.Set()
	}
	return d.manager.Set().Including(d.selection().Revoked)
}

// Ready returns an error until the first search for revoked certificates has ended. Agents get no update before that.
func (d *Distributor) Ready() error {
	select {
	case <-d.manager.Refreshed():
		return nil
	default:
		return errors.New("the server is still preparing its CRLs, for which it searches its issuance log")
	}
}

// Bundles returns the roots, signed by the bundle key.
func (d *Distributor) Bundles() *csr.Bundles { return d.bundles }

// BundleKey returns the public key that agents pin, and why it cannot sign.
func (d *Distributor) BundleKey() ([]byte, error) { return d.source.Key() }

// BundleSigner returns the signer of the bundle key, or why it cannot sign.
func (d *Distributor) BundleSigner() (*trust.BundleSigner, error) { return d.source.Signer() }

// Tainted reports whether a certificate's key is that of an authority that is tainted.
func (d *Distributor) Tainted(cert *x509.Certificate) bool { return d.source.Tainted(cert) }

// Agents returns the hub that serves Sync streams.
func (d *Distributor) Agents() *hub.Hub { return d.hub }

// Checkpoints returns the latest checkpoint of each known issuance log, this server's first. It returns nil if this
// server has no log.
func (d *Distributor) Checkpoints() []string {
	if d.config.Issuance == nil {
		return nil
	}
	all := []string{d.config.Issuance.Checkpoint()}
	for _, n := range d.config.StatusRecords.Others() {
		if n.Checkpoint != "" && len(all) < maxLogs {
			all = append(all, n.Checkpoint)
		}
	}
	return all
}

// HighWaterMark returns the high-water mark, which agents present to any server so that it can detect a rollback.
func (d *Distributor) HighWaterMark() *chanceryv1.DocumentMark {
	version, tainted, mac := d.config.Authority.HighWaterMark()
	return &chanceryv1.DocumentMark{Version: version, Tainted: tainted, Mac: mac}
}

// CheckHighWaterMark checks a high-water mark from an agent.
func (d *Distributor) CheckHighWaterMark(_ context.Context, m *chanceryv1.DocumentMark) {
	if err := d.config.Authority.CheckHighWaterMark(m.GetVersion(), m.GetTainted(), m.GetMac()); err != nil {
		d.badMarkLog.Do(func() { // an agent can send any number of these
			d.config.Logger.Warn("agent sent an invalid high-water mark", "reason", err.Error())
		})
	}
}

// Run keeps CRLs and agents up to date until ctx is canceled.
func (d *Distributor) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return d.siblings.Run(ctx) })
	if len(d.config.Siblings) > 0 {
		g.Go(func() error { return d.recordSiblingCRLs(ctx) })
	}
	g.Go(func() error {
		d.siblings.AwaitFirst(ctx)
		return d.manager.Run(ctx)
	})
	g.Go(func() error {
		return task.Loop{Every: time.Second}.Run(ctx, task.Do(func() { d.hub.PushCheckpoints(time.Now()) }))
	})
	g.Go(func() error { return d.ledger.Run(ctx) })
	g.Go(func() error {
		return task.Loop{Every: time.Second}.Run(ctx, task.Do(func() {
			d.source.Reconcile()
			d.resend()
			d.recordDelivery()
		}))
	})
	return g.Wait()
}

// publish sends a new state to the agents.
func (d *Distributor) publish(l *revocation.Lists) {
	d.sent.mu.Lock()
	defer d.sent.mu.Unlock()
	if last := d.sent.lists; last != nil && hasNewIssuer(last.Issuers, l.Issuers) {
		d.sent.newIssuer = time.Now()
	}
	d.sent.lists = l
	d.sent.selected = selected{}
	d.service.Publish(siblings.Lists{CRLs: l.CRLs, Issuers: l.Issuers})
	d.reselect()
	signed, _ := d.bundles.Signed(l.Bundle) // the source logs any error
	d.send(signed)
}

func hasNewIssuer(before, after [][]byte) bool {
	return slices.ContainsFunc(after, func(der []byte) bool { return !containsDER(before, der) })
}

func containsDER(all [][]byte, der []byte) bool {
	return slices.ContainsFunc(all, func(have []byte) bool { return bytes.Equal(have, der) })
}

// resend sends an update if the bundle's signature, the federated bundles or the siblings' CRLs have changed.
func (d *Distributor) resend() {
	d.sent.mu.Lock()
	defer d.sent.mu.Unlock()
	if d.sent.lists == nil {
		return
	}
	signed, err := d.bundles.Signed(d.sent.lists.Bundle)
	bundlesChanged := func() bool {
		return err == nil && (!proto.Equal(signed, d.sent.bundle) || d.federation() != d.sent.federated)
	}
	if d.reselect() || !reflect.DeepEqual(d.hurriedPortion(), d.sent.portion) || bundlesChanged() {
		d.send(signed)
	}
}

// send sends the lists to the agents. The caller holds sent.mu.
func (d *Distributor) send(signed *chanceryv1.SignedBundle) {
	l := d.sent.lists
	crls := d.selection()
	d.sent.bundle = signed
	d.sent.federated = d.federation()
	m := &chanceryv1.SyncUpdate{Bundle: csr.EncodeRoots(l.Bundle), SignedBundle: signed}
	m.Crls = inOrder(crls.CRLs)
	m.Issuers = inOrder(crls.Issuers)
	m.FullCrls = d.fullCRLs()
	// Proxies get no CRLs, but programs that read files can still use an incomplete set.
	if len(m.Crls) == 0 {
		files := crls.Files
		if len(files.CRLs) == 0 {
			files = siblings.Lists{CRLs: l.PartialCRLs, Issuers: l.Issuers}
		}
		m.FileCrls = inOrder(files.CRLs)
		m.Issuers = inOrder(files.Issuers)
	}
	if len(m.Crls)+len(m.FileCrls) > 0 {
		m.RootCrls = crls.RootCRLs
		m.ShorterCrls = shorterCRLs(l)
	}
	m.Federation = d.sent.federated
	m.Closures = d.closures(l)
	d.sent.portion = d.hurriedPortion()
	m.Reissue = d.reissue(l.Leave)
	if m.Reissue != nil {
		d.hub.Reissuer.SetRate(d.reissueLimit())
	}
	if err := d.hub.Publish(m); err != nil { // a bug
		d.config.Logger.Error("cannot send roots and CRLs to agents", "reason", err.Error())
	}
}

// inOrder sorts, so that a change of the active issuer alone does not cause a resend.
func inOrder(all [][]byte) [][]byte { return slices.SortedFunc(slices.Values(all), bytes.Compare) }

// announce waits until connected agents have the CRL of a prepared issuer, without which they would reject its leaves.
// Every other live replica must also report that it has published the CRL and can sign with the key; the error names
// any that has not.
func (d *Distributor) announce(ctx context.Context) error {
	if err := d.manager.Refresh(ctx); err != nil {
		return err
	}
	d.awaitSiblingReports(ctx)
	version := d.config.Authority.Document().Version
	ctx, cancel := context.WithTimeout(ctx, announceTime)
	defer cancel()
	if all, have := d.hub.Wait(ctx); have < all {
		d.config.Logger.Warn("some agents have not acknowledged the new issuer's CRL before its activation",
			"agents", all, "acknowledged", have)
	}
	return d.manager.Acknowledged(ctx, version)
}
