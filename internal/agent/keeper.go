package agent

import (
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/csr/client"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/trust"
)

// Keeper is a keeper of one identity with the client that renews it and keeps its roots and CRLs up to date.
type Keeper struct {
	*rotate.Keeper
	client       *client.Client
	cache        *svidCache // nil if there is none
	logger       *slog.Logger
	notEnforcing func() []string
	table        *consumers.Table // nil: none is kept
	pinned       func() bool
	foreign      *client.Federation        // nil: nothing is known of foreign trust domains
	naming       *client.NamingTable       // nil: nothing is asked for
	streams      func() []sds.StreamStatus // of whoever is served; nil: they name nothing

	mu      sync.Mutex        // guards all below
	urged   *x509.Certificate // that was to be replaced before its time last
	repeats int               // consecutive early renewals that did not change the issuer
	unfit   uint64            // generation of the roots that the SVID in use does not verify against, as they came last
	since   time.Time         // when they first came
}

// KeeperConfig is what a Keeper is made of.
type KeeperConfig struct {
	Client       client.Config // but for Current, and Logger
	Logger       *slog.Logger
	Observe      func(error)               // told the outcome of each try to renew; nil = nobody
	NotEnforcing func() []string           // as in client.SyncConfig
	Table        *consumers.Table          // of those whom the identity is served to; nil: none is kept
	Streams      func() []sds.StreamStatus // of these, for what they name; nil: nothing is said of that
}

// NewKeeper joins a keeper and a client: the client shows the keeper's SVID, the keeper gets what the client brings.
func NewKeeper(c KeeperConfig) *Keeper {
	k := unconnectedKeeper(c)
	if c.Table != nil {
		c.Client.Agent = c.Table.ID()
	}
	c.Client.Current = func() *trust.Identity {
		id, _ := k.Current()
		return id
	}
	c.Client.Logger = c.Logger
	k.client = client.New(c.Client)
	k.Keeper = rotate.NewKeeper(rotate.KeeperConfig{
		ID: c.Client.ID, Logger: c.Logger, Observe: c.Observe,
		Issue: func(ctx context.Context, key crypto.Signer) (rotate.Issued, error) {
			chain, bundle, err := k.client.Issue(ctx, key)
			return rotate.Issued{Chain: chain, Bundle: bundle}, err
		},
	})
	return k
}

// unconnectedKeeper returns a Keeper that still lacks its client and its rotate.Keeper.
func unconnectedKeeper(c KeeperConfig) *Keeper {
	pinned := c.Client.Anchor
	return &Keeper{
		notEnforcing: c.NotEnforcing, logger: c.Logger, table: c.Table, streams: c.Streams,
		foreign: c.Client.Foreign, naming: c.Client.Naming, pinned: func() bool { return pinned != nil && pinned.Pinned() },
	}
}

// reconnected cuts short the backoff of a failing renewal, because a server is reachable again.
func (k *Keeper) reconnected() { k.Retry(2 * time.Second) }

// Run keeps the identity fresh, and its roots and CRLs, until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return k.Keeper.Run(ctx) })
	g.Go(func() error {
		s := client.SyncConfig{Served: k.served, Apply: k.apply, NotEnforcing: k.notices, Reissue: k.reissue, Names: k.names}
		s.Connected = k.reconnected
		if k.cache != nil {
			s.Applied = k.cache.setUpdate
		}
		if k.table != nil {
			s.Consumers = k.evidence
		}
		return k.client.Sync(ctx, s)
	})
	if k.table != nil {
		g.Go(func() error { return k.table.Run(ctx) })
	}
	if k.cache != nil {
		g.Go(func() error { return k.cache.run(ctx) })
	}
	if k.naming != nil {
		g.Go(func() error { return k.naming.Run(ctx) })
	}
	return g.Wait()
}

// checkpoints returns the last checkpoint of each issuance log, one after the other.
func (k *Keeper) checkpoints() string { return strings.Join(k.client.Checkpoints(), "\n") }

func (k *Keeper) served() ([]*trust.Identity, <-chan struct{}) {
	id, changed := k.Current()
	if id == nil {
		return nil, changed
	}
	return []*trust.Identity{id}, changed
}

// ready returns nil if the keeper has an identity that has not ended.
func ready(k *Keeper) error {
	id, _ := k.Current()
	if id == nil {
		return errors.New("no identity yet")
	}
	if time.Now().After(id.NotAfter()) {
		return fmt.Errorf("the identity expired at %s", text.Time(id.NotAfter()))
	}
	return nil
}
