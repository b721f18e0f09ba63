package federation

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/bundle/endpoint"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// Config configures a Controller.
type Config struct {
	Settings   *Settings      // the parsed groups `federation` and `bundleEndpoint`
	Domain     trust.Domain   // the server's
	Aliases    []trust.Domain // trustDomainAliases
	Authority  *authority.Manager
	Log        *audit.Log
	Own        OwnCertificate
	Endorse    endorsement.Func // of that certificate; optional
	ActorOf    access.ActorFunc
	RecordRead access.RecordReadFunc
	Wrap       func(http.Handler) http.Handler // adds paths to the bundle endpoint; optional
	Followed   func() []Status                 // the fetches of SPIRE's bundle, for the metrics; optional
	Logger     *slog.Logger
	Metrics    prometheus.Registerer // nil: none
}

// OwnCertificate is that of the server.
type OwnCertificate interface {
	Current() *trust.Identity // nil if there is none
}

// Controller fetches federated bundles and serves the bundle endpoint.
type Controller struct {
	config   Config
	peers    atomic.Pointer[Peers]
	pair     *task.Poller[*tls.Certificate] // nil without an https_web endpoint
	listener net.Listener
	last     atomic.Pointer[known]
	verified sync.Map // by trust domain, the fetchKeys of its current fetch; the poller runs one at a time
	skipped  sync.Map // by trust domain, why entries of the last fetched bundle were ignored

	inheritance atomic.Pointer[Inheritance]      // nil unless this replica has heard from a parent as the leader
	inherited   chan struct{}                    // wakes keepInherited
	uninherited atomic.Pointer[map[string]error] // by trust domain, why the parent's bundle could not be stored
}

const (
	// storeTime is the timeout for storing a fetched bundle.
	storeTime = 30 * time.Second
	// A bundle that is no longer configured is kept for a while after this server becomes leader, because during a
	// rolling update the leader may have the old config.
	leaveAfter = 10 * time.Minute
	leaveEvery = 30 * time.Second
)

// Open creates a Controller. It fails if a required file is unusable.
func Open(c Config) (*Controller, error) {
	d := &Controller{config: c, inherited: make(chan struct{}, 1)}
	peers, err := d.NewPeers(c.Settings)
	if err != nil {
		return nil, err
	}
	d.peers.Store(peers)
	if err := c.Settings.Check(c.Authority.Document(), c.Aliases); err != nil {
		return nil, err
	}
	if e := c.Settings.endpoint; e != nil && e.Certificate != "" {
		d.pair = newKeyPair(e.Certificate, e.Key, c.Logger)
		d.pair.Poll(context.Background())
	}
	if c.Metrics != nil {
		c.Metrics.MustRegister(metrics{d})
	}
	return d, nil
}

// pool returns the configured roots, or nil for the system roots.
func (r *configuredRelationship) pool() (*x509.CertPool, error) {
	if r.roots == "" {
		return nil, nil
	}
	data, err := readFile(r.roots)
	if err != nil {
		return nil, fmt.Errorf("roots: %w", err)
	}
	certs, err := pki.ParseCAFile(data)
	if err != nil {
		return nil, fmt.Errorf("roots %s: %w", r.roots, err)
	}
	return pki.Pool(certs), nil
}

// Listen opens the address of the bundle endpoint, if there is one, so that one in use is an error before anything
// runs.
func (d *Controller) Listen() (err error) {
	if e := d.config.Settings.endpoint; e != nil {
		d.listener, err = process.Listen("bundleEndpoint.listen", e.Listen)
	}
	return err
}

// AddrLine returns the bundle endpoint's line of the address file.
func (d *Controller) AddrLine() string {
	if d.listener == nil {
		return ""
	}
	return fmt.Sprintf("bundleEndpoint=%s\n", d.listener.Addr())
}

// Close closes the listener.
func (d *Controller) Close() {
	if d.listener != nil {
		d.listener.Close()
	}
}

// Run polls and serves the bundle endpoint until ctx is canceled.
func (d *Controller) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return d.poll(ctx) })
	g.Go(func() error { return d.dropLeft(ctx) })
	g.Go(func() error { return d.keepInherited(ctx) })
	if d.listener != nil {
		if d.pair != nil {
			g.Go(func() error { return d.pair.Run(ctx) })
		}
		var h http.Handler = endpoint.New(endpoint.Config{
			Bundles: d.bundles, RefreshHint: d.config.Settings.hint, Logger: d.config.Logger,
		})
		if d.config.Wrap != nil {
			h = d.config.Wrap(h)
		}
		g.Go(func() error { return endpoint.Serve(ctx, d.listener, d.tls(), h, d.config.Logger) })
	}
	return g.Wait()
}

// tls presents the current certificate and requests none, because the roots are public.
func (d *Controller) tls() *tls.Config {
	return &tls.Config{
		GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
			if d.pair != nil {
				if pair := d.pair.Current(); pair != nil {
					return pair, nil
				}
				return nil, errors.New("the bundle endpoint has no certificate")
			}
			if own := d.config.Own.Current(); own != nil {
				return endorsement.Attach(own.TLSCertificate(), hello, d.config.Endorse), nil
			}
			return nil, errors.New("the server has no certificate yet")
		},
	}
}

// Unknown schedules a rate-limited fetch for a federated trust domain whose peer presented a certificate under an
// unknown root. It does not block.
func (d *Controller) Unknown(td trust.Domain) { d.peers.Load().poller.Unknown(td) }

// RefreshHint returns the refresh hint of a trust domain's stored bundle, and whether a valid bundle is stored.
func (d *Controller) RefreshHint(td trust.Domain) (time.Duration, bool) {
	f := d.known().byDomain[td]
	if f == nil || f.bundle == nil {
		return 0, false
	}
	return f.bundle.RefreshHint, true
}

// Take audits and stores a fetched bundle, and reports whether that changed anything. An older bundle is an error,
// unless the pin has changed. polled is set for a scheduled fetch, which only the leader may store.
func (d *Controller) Take(
	ctx context.Context, r Relationship, b *spiffebundle.Bundle, polled bool,
) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, storeTime)
	defer cancel()
	a := d.config.Authority
	configured := d.peers.Load().relation[r.Domain]
	if configured == nil || configured.Relationship != r {
		return false, errors.New("the config changed during the fetch; its result is discarded")
	}
	d.skipped.Store(r.Domain, b.Ignored)
	b, err := d.underPin(configured, b)
	if err != nil {
		return false, err
	}
	v, err := document.CheckFederated(a.Document().Federated, b)
	if repinned, _ := d.checkPin(a.Document(), configured, b); repinned && errors.Is(err, document.ErrOlderBundle) {
		err = nil
	}
	if err == nil {
		err = d.refuseOurs(a.Document(), r.Domain)
	}
	// An unchanged bundle is still stored if the present one came from the parent, so that it becomes this CA's own.
	if err != nil || (!v.Change && !a.Document().Federated[r.Domain.String()].Inherited()) {
		return false, err
	}
	change := a.Change
	if polled {
		change = a.ChangeAsLeader
		if !a.IsLeader() {
			return false, ErrElsewhere
		}
	}
	detail := fmt.Sprintf("federation: %s, from %s", describe(b), r.URL)
	if err := d.config.Log.Append(audit.Record{
		Event: audit.Admin, Actor: audit.ServerActor(a.ReplicaName()), Detail: detail,
	}); err != nil {
		return false, err
	}
	changed := false
	err = change(ctx, func(next *document.Document) (err error) {
		if err := d.refuseOurs(next, r.Domain); err != nil {
			return err
		}
		repinned, err := d.checkPin(next, configured, b)
		if err != nil {
			return err
		}
		next.Federated, changed, err = document.StoreFederated(next.Federated, b, r.URL, repinned,
			time.Now())
		if err == nil && !changed {
			err = replica.ErrUnchanged
		}
		return err
	})
	switch {
	case errors.Is(err, replica.ErrNotLeader):
		return false, ErrElsewhere
	case err != nil:
		return false, err
	}
	if changed {
		d.logUpdate(b, v)
	}
	return changed, nil
}

// logUpdate logs a new bundle and any anomalies in it.
func (d *Controller) logUpdate(b *spiffebundle.Bundle, v document.FederationVerdict) {
	td := b.Domain.String()
	d.config.Logger.Info("federated bundle updated", "trust_domain", td, "sequence", b.Sequence, "roots", len(b.Roots))
	if v.Unordered {
		d.config.Logger.Warn(
			"federated bundle changed but its spiffe_sequence did not; cannot tell which version is newer",
			"trust_domain", td, "sequence", b.Sequence)
	}
	if len(b.Roots) == 0 {
		d.config.Logger.Warn("federated bundle has no roots; certificates of that trust domain are no longer accepted",
			"trust_domain", td)
	}
	for _, why := range b.Ignored {
		d.config.Logger.Info("ignoring part of a federated bundle", "trust_domain", td, "reason", why)
	}
}

// describe summarizes a bundle in one line.
func describe(b *spiffebundle.Bundle) string {
	number := "no sequence"
	if b.HasSequence {
		number = fmt.Sprintf("sequence %d", b.Sequence)
	}
	line := fmt.Sprintf("bundle of %s, %s, roots %d", b.Domain, number, len(b.Roots))
	if b.Pin != "" {
		line += ", bundle key " + b.Pin
	}
	return line
}

// dropLeft removes fetched bundles that are no longer configured. Imported ones stay until an admin forgets them.
func (d *Controller) dropLeft(ctx context.Context) error {
	var leaderSince time.Time
	return task.Loop{Every: leaveEvery, Delayed: true}.Run(ctx, task.Do(func() {
		switch {
		case !d.config.Authority.IsLeader():
			leaderSince = time.Time{}
		case leaderSince.IsZero():
			leaderSince = time.Now()
		case time.Since(leaderSince) >= leaveAfter:
			d.drop(ctx, maps.Keys(d.known().byDomain), d.config.Authority.ChangeAsLeader)
		}
	}))
}

// drop removes the fetched bundles of some trust domains, unless they are configured.
func (d *Controller) drop(
	ctx context.Context, domains iter.Seq[trust.Domain], change func(context.Context, func(*document.Document) error) error,
) {
	for td := range domains {
		if f := d.known().byDomain[td]; f == nil || !f.stored.Fetched() || d.peers.Load().relation[td] != nil {
			continue
		}
		err := d.forget(ctx, td, audit.ServerActor(d.config.Authority.ReplicaName()),
			"federation: forget "+td.String()+", with which the config does not federate any more",
			change, (*document.FederatedDomain).Fetched)
		if err != nil {
			d.config.Logger.Warn("cannot yet remove a federated trust domain that is no longer in the config",
				"trust_domain", td.String(), "reason", err.Error())
			continue
		}
		d.config.Logger.Info("removed a federated trust domain that is no longer in the config",
			"trust_domain", td.String())
	}
}

// forget removes a trust domain if it still meets the given condition.
func (d *Controller) forget(
	ctx context.Context, td trust.Domain, actor, detail string,
	change func(context.Context, func(*document.Document) error) error, wanted func(*document.FederatedDomain) bool,
) error {
	ctx, cancel := context.WithTimeout(ctx, storeTime)
	defer cancel()
	if err := d.config.Log.Announce(ctx, audit.Record{Actor: actor, Detail: detail}); err != nil {
		return err
	}
	return change(ctx, func(next *document.Document) error {
		if f := next.Federated[td.String()]; f == nil || !wanted(f) {
			return replica.ErrUnchanged
		}
		next.Federated, _ = document.ForgetFederated(next.Federated, td)
		return nil
	})
}
