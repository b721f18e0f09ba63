package sources

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/parent/renewal"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
)

// ParentEnv holds the parts of a server that a Renewer needs.
type ParentEnv struct {
	Domain      trust.Domain
	Authority   *authority.Manager
	Log         *audit.Log
	Logger      *slog.Logger
	Metrics     prometheus.Registerer
	MinLifetime time.Duration // see renewal.Config

	sealer *keys.Sealer
	keys   keys.Store // nil without one
}

// Renewer renews a server's issuer.
type Renewer struct {
	renewer  *renewal.Renewer
	previous *renewal.Renewer    // only probes the previous parent; nil without one
	followed *client.Parent      // nil unless the server follows its parent
	stream   *parentStream       // likewise
	vaults   [2]*vaultCredential // of the current and the previous parent; nil for another kind
}

// OpenParents creates a server's renewer without contacting a parent. previous may be nil. After an error
// the renewer still works, because each request tries to create the parent's client again. The sealer and the store,
// which may be nil, open the key with which a joined cluster authenticates.
func OpenParents(
	current, previous *ParentSettings, e ParentEnv, sealer *keys.Sealer, store keys.Store,
) (*Renewer, error) {
	e.sealer = sealer
	e.keys = store
	parent := &parentClients{settings: current, env: e}
	c := renewal.Config{
		Name: current.kind, Parent: parent, Authority: e.Authority, Domain: e.Domain, Requested: current.lifetime,
		MinLifetime: e.MinLifetime, Logger: e.Logger, Metrics: e.Metrics,
		Early: current.config.CertManager != nil && !current.config.FollowRoots,
	}
	if previous != nil {
		c.Previous = &parentClients{settings: previous, env: e}
		c.PreviousName = previous.kind
	}
	if current.pin != "" {
		followed := current.openFollowed(e)
		stream := new(parentStream)
		c.Parent = followedParent{client: followed, stream: stream}
		return &Renewer{renewal.New(c), nil, followed, stream, vaultCredentials(nil, previous)}, nil
	}
	// With cfssl, the profile sets the lifetime. Another Chancery waits in its own rotations for each issuer that it
	// has signed, so a long one would lengthen its wait for this CA.
	if current.lifetime > 0 && current.kind != "chancery" {
		e.Authority.SecretRenewer.UseParent(parent.signFor)
	}
	_, err := parent.client(e.Authority.CurrentDomain())
	r := &Renewer{renewer: renewal.New(c), vaults: vaultCredentials(current, previous)}
	if previous != nil {
		r.previous = renewal.New(renewal.Config{
			Name: previous.kind, Parent: c.Previous, Authority: e.Authority, Domain: e.Domain, Logger: e.Logger,
			Metrics: prometheus.NewRegistry(),
		})
	}
	return r, err
}

// AwaitIssuer blocks until the server has its first issuer, so that callers do not fail and back off meanwhile.
func AwaitIssuer(ctx context.Context, a *authority.Manager) {
	for a.Signing.InUse() == nil {
		if !clock.Sleep(ctx, 100*time.Millisecond) {
			return
		}
	}
}

// Roots returns the roots of the parent's last offer.
func (r *Renewer) Roots() []*x509.Certificate { return r.renewer.Offer().Roots }

// Probe asks the parent under which roots it signs for a trust domain now.
func (r *Renewer) Probe(ctx context.Context, td trust.Domain) ([]*x509.Certificate, error) {
	offer := r.renewer.Probe(ctx, td)
	return offer.Roots, offer.Err
}

// HasLeft reports whether the parent, and the previous parent if there is one, now sign under another root than the
// given one. A parent whose last answer was under that root is taken to still use it. Any other is probed again.
func (r *Renewer) HasLeft(ctx context.Context, td trust.Domain, root *x509.Certificate) bool {
	left := func(parent *renewal.Renewer) bool {
		if last := parent.Offer(); last.Chain != nil && last.Under(root) {
			return false
		}
		offer := parent.Probe(ctx, td)
		return offer.Chain != nil && !offer.Under(root)
	}
	return left(r.renewer) && (r.previous == nil || left(r.previous))
}

// Intermediate calls renewal.Renewer.Intermediate for rotations, and shortens its error for display.
func (r *Renewer) Intermediate(
	ctx context.Context, td trust.Domain, ask bool,
) (chain []*x509.Certificate, requested bool, err error) {
	chain, requested, err = r.renewer.Intermediate(ctx, td, ask)
	if err != nil {
		err = errors.New(renewal.Shorten(err))
	}
	return chain, requested, err
}

// IsChancery reports whether the parent is another Chancery.
func (r *Renewer) IsChancery() bool { return r.renewer.Name() == "chancery" }

// Err returns the renewer's current failure, shortened for display, or nil.
func (r *Renewer) Err() error {
	if err := r.renewer.Err(); err != nil {
		return errors.New(renewal.Shorten(err))
	}
	return nil
}

// Run renews the issuer, and maintains the credentials for Vault, until ctx is canceled.
func (r *Renewer) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, v := range r.vaults {
		if v != nil {
			wg.Go(func() { v.parent.Maintain(ctx, func(err error) { v.failure.Store(&err) }) })
		}
	}
	return r.renewer.Run(ctx)
}

// Explain adds the parent's failure, if any, to the reason why nothing can be issued.
func (r *Renewer) Explain(err error) error {
	if r.renewer.Err() == nil {
		return err
	}
	return fmt.Errorf("%w: %s", err, renewal.Shorten(r.renewer.Err()))
}
