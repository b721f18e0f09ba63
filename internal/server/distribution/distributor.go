// Package distribution owns what a server does about revocation towards agents and admins: it carries new CRLs, signed roots and
// checkpoints to the agents, and answers the admin calls about revocations and about what agents serve.
//
// It refuses to say that something is revoked before it is stored, and to leave out what it does not reach: logs of other
// replicas, agents that are behind, consumers that do not look at CRLs.
package distribution

import (
	"bytes"
	"context"
	"crypto/x509"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/csr/agents"
	"github.com/chancery-project/chancery/csr/answers"
	"github.com/chancery-project/chancery/csr/evidence"
	"github.com/chancery-project/chancery/internal/server/admin/access"
	"github.com/chancery-project/chancery/internal/server/siblings"
	"github.com/chancery-project/chancery/trust"
)

// Config is what a Distributor is made of.
type Config struct {
	Domain        trust.Domain
	Authority     *authority.Keeper
	Sealer        *keys.Sealer  // opens the bundle key
	Issuance      *issuelog.Log // nil without one
	Board         *board.Board  // where replicas tell each other
	Log           *audit.Log
	ReissueRate   int                      // SVIDs per second; 0 for the default
	ConsumersFile string                   // keeps the consumers across a clean restart; optional
	Clusters      []string                 // names of those that are configured
	Own           func() string            // serial of the server's own certificate, hex; empty if it has none
	Leaf          func() *x509.Certificate // the server's own certificate; nil if it has none. May be nil
	Profile       *ca.Profile              // of what is issued; nil: one with the default lives
	ActorOf       access.ActorFunc
	// Naming says who may serve a service, for agents; nil: they are told nothing. See agents.Config.
	Naming func(service string) (ids []string, known bool)
	// Policies has the policies of a workload followed, for agents; nil: they are told nothing, likewise.
	Policies agents.PolicySource
	// Siblings are the other CAs under the same roots. Their last good CRLs are kept in SiblingsDir.
	Siblings    []siblings.Config
	SiblingsDir string
	Logger      *slog.Logger
	Metrics     prometheus.Registerer
}

// Distributor answers.
type Distributor struct {
	chanceryv1.UnimplementedAdminServer
	config   Config
	manager  *revocation.Manager
	hub      *agents.Hub
	ledger   *evidence.Ledger
	strange  *rate.Sometimes // says that a mark is none
	source   *BundleSource
	bundles  *answers.Bundles
	told     *told
	siblings *siblings.Set
	service  *siblings.Service
}

// told is what agents were told last.
type told struct {
	mu         sync.Mutex // guards all; held while it is passed on
	lists      *revocation.Lists
	signature  []byte // of the bundle; empty if it was sent without one
	federation federation
	foreign    *chanceryv1.SignedFederation // that was sent; nil if none was
	newIssuer  time.Time                    // when the CRL of an issuer first appeared, other than at the start
	selected   selected
	selection  atomic.Pointer[siblings.Selection] // read without mu
}

const (
	// announceTime is how long a new issuer that an admin brings waits for agents to have its CRL, and for other replicas.
	announceTime = 10 * time.Second
	// maxLogs is how many logs agents keep in mind.
	maxLogs = 100
)

// Open makes a desk. What the document says is refused from here on.
func Open(c Config) *Distributor {
	d := &Distributor{config: c, strange: &rate.Sometimes{Interval: time.Minute}, told: new(told)}
	d.source = NewBundleSource(BundlesConfig{Domain: c.Domain, Authority: c.Authority, Sealer: c.Sealer, Log: c.Log, Logger: c.Logger})
	d.service = new(siblings.Service)
	d.siblings = siblings.Open(c.Siblings, siblings.Env{Dir: c.SiblingsDir, Bundle: d.source.Bundle, Logger: c.Logger})
	d.bundles = answers.NewBundles(answers.Config{Bundle: d.source.Bundle, Signer: d.source.Signer})
	d.ledger = evidence.New(d.consumers())
	d.hub = agents.New(agents.Config{Checkpoints: d.Checkpoints, Mark: d.mark, Seen: d.seen, Naming: c.Naming, Policies: c.Policies, Logger: c.Logger, Ledger: d.ledger, Metrics: c.Metrics})
	d.manager = revocation.New(revocation.Config{
		Domain: c.Domain, Authority: c.Authority, Issuance: c.Issuance, Board: c.Board, Logger: c.Logger, Metrics: c.Metrics, Publish: d.publish,
		Acknowledge: d.acknowledge,
	})
	c.Authority.Announce(d.announce)
	return d
}

// Revoked returns what is revoked now.
func (d Distributor) Revoked() *revocation.Set {
	if len(d.config.Siblings) == 0 {
		return d.manager.Set()
	}
	return d.manager.Set().Including(d.selection().Revoked)
}

// Bundles returns the roots as the bundle key signs them.
func (d Distributor) Bundles() *answers.Bundles { return d.bundles }

// BundleKey returns the public key that agents pin, and why it signs nothing.
func (d Distributor) BundleKey() ([]byte, error) { return d.source.Key() }

// Tainted reports whether a certificate's key is that of an authority that is tainted.
func (d Distributor) Tainted(cert *x509.Certificate) bool { return d.source.Tainted(cert) }

// Agents returns who serves Sync.
func (d Distributor) Agents() *agents.Hub { return d.hub }

// Checkpoints returns the last checkpoint of each log that is known here: the own one first, as of this moment, then those that other
// replicas told. None if there is no own one.
func (d Distributor) Checkpoints() []string {
	if d.config.Issuance == nil {
		return nil
	}
	all := []string{d.config.Issuance.Checkpoint()}
	if d.config.Board != nil {
		for _, n := range d.config.Board.Others() {
			if n.Checkpoint != "" && len(all) < maxLogs {
				all = append(all, n.Checkpoint)
			}
		}
	}
	return all
}

// mark is what agents are told of the document, to bring back to any server (decision D9).
func (d *Distributor) mark() *chanceryv1.DocumentMark {
	version, tainted, mac := d.config.Authority.Mark()
	return &chanceryv1.DocumentMark{Version: version, Tainted: tainted, Mac: mac}
}

// seen takes what an agent brought back.
func (d *Distributor) seen(_ context.Context, m *chanceryv1.DocumentMark) {
	if err := d.config.Authority.CheckMark(m.GetVersion(), m.GetTainted(), m.GetMac()); err != nil {
		d.strange.Do(func() { // an agent can make up as many as it likes
			d.config.Logger.Warn("agent sent an invalid high-water mark", "reason", err.Error())
		})
	}
}

// Run keeps CRLs and agents up to date until ctx ends.
func (d Distributor) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return d.siblings.Run(ctx) })
	g.Go(func() error {
		d.siblings.AwaitFirst(ctx)
		return d.manager.Run(ctx)
	})
	g.Go(func() error { return eachSecond(ctx, func() { d.hub.PushCheckpoints(time.Now()) }) })
	g.Go(func() error { return d.ledger.Run(ctx) })
	g.Go(func() error {
		return eachSecond(ctx, func() {
			d.source.Mind(ctx)
			d.signAnew()
		})
	})
	return g.Wait()
}

func eachSecond(ctx context.Context, do func()) error {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		do()
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
	}
}

// publish sends a new state to the agents.
func (d *Distributor) publish(l *revocation.Lists) {
	d.told.mu.Lock()
	defer d.told.mu.Unlock()
	if last := d.told.lists; last != nil && slices.ContainsFunc(l.Issuers, func(der []byte) bool {
		return !slices.ContainsFunc(last.Issuers, func(have []byte) bool { return bytes.Equal(have, der) })
	}) {
		d.told.newIssuer = time.Now()
	}
	d.told.lists, d.told.selected = l, selected{}
	d.service.Publish(siblings.Lists{CRLs: l.CRLs, Issuers: l.Issuers})
	d.reselect()
	signed, _ := d.bundles.Signed(l.Bundle) // why it is not, the source says
	d.tell(signed)
}

// signAnew sends what agents have again, once it can be signed that was not before, or is signed by another key; or there is something else
// to say of foreign trust domains, or the CRLs of siblings changed.
func (d Distributor) signAnew() {
	d.told.mu.Lock()
	defer d.told.mu.Unlock()
	if d.told.lists == nil {
		return
	}
	signed, err := d.bundles.Signed(d.told.lists.Bundle)
	if d.reselect() ||
		err == nil && (!bytes.Equal(signed.GetSignature(), d.told.signature) || d.federation() != d.told.foreign) {
		d.tell(signed)
	}
}

// tell sends the lists to the agents. Caller holds told's lock.
func (d Distributor) tell(signed *chanceryv1.SignedBundle) {
	l, crls := d.told.lists, d.selection()
	d.told.signature, d.told.foreign = signed.GetSignature(), d.federation()
	m := &chanceryv1.SyncUpdate{Bundle: answers.Roots(l.Bundle), SignedBundle: signed}
	m.Crls, m.Issuers = inOrder(crls.CRLs), inOrder(crls.Issuers)
	m.Federation = d.told.foreign
	m.Reissue = d.reissue(l.Leave)
	if err := d.hub.Publish(m); err != nil { // a fault of ours
		d.config.Logger.Error("cannot send roots and CRLs to agents", "reason", err.Error())
	}
}

// inOrder sorts, so that the same is the same whichever issuer signs: it need not be sent again then.
func inOrder(all [][]byte) [][]byte { return slices.SortedFunc(slices.Values(all), bytes.Compare) }

// announce returns once the agents that are connected have the CRL of an issuer that waits to sign: without it they would refuse its
// leaves. Of agents elsewhere their replicas know: each of those that live has to say that it has published that CRL, and that it can
// sign with the issuer's key (decision D4); else the error names it.
func (d *Distributor) announce(ctx context.Context) error {
	if err := d.manager.Refresh(ctx); err != nil {
		return err
	}
	version := d.config.Authority.Document().Version
	ctx, cancel := context.WithTimeout(ctx, announceTime)
	defer cancel()
	if all, have := d.hub.Wait(ctx); have < all {
		d.config.Logger.Warn("some agents have not acknowledged the new issuer's CRL before its activation",
			"agents", all, "acknowledged", have)
	}
	return d.manager.Acknowledged(ctx, version)
}

// CRLBundle returns the bundle for which CRLs were last published, or nil before the first time.
func (d Distributor) CRLBundle() *trust.Bundle {
	d.told.mu.Lock()
	defer d.told.mu.Unlock()
	if d.told.lists == nil {
		return nil
	}
	return d.told.lists.Bundle
}
