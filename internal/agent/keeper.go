package agent

import (
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/csr/client"
	"github.com/chancery-project/chancery/internal/agent/jwtsvid"
	"github.com/chancery-project/chancery/internal/lib/pki"
	"github.com/chancery-project/chancery/rotate"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/trust"
)

// Keeper manages one identity. It combines the SVID rotator with the client that renews the SVID and keeps its roots
// and CRLs up to date.
type Keeper struct {
	*rotate.Keeper
	client       *client.Client
	cache        *svidCache      // nil if there is none
	jwt          *jwtsvid.Source // nil: no JWT-SVIDs
	logger       *slog.Logger
	notEnforcing func() []string
	table        *consumers.Table // nil if there is none
	pinned       func() bool
	foreign      *client.Federation         // nil: no federated bundles
	naming       *client.NamingTable        // nil: service identities are not requested
	streams      func() []sds.StreamStatus  // the open streams; may be nil
	report       func(podUID string) []byte // as in client.SyncConfig; may be nil
	lastError    atomic.Value               // a string: why the last request for an SVID failed
	labelsError  atomic.Value               // a string: why the workload's labels cannot be read
	revocation   atomic.Pointer[revocation] // the last one; see revoked
	stopped      <-chan struct{}            // closed when the agent stops; may be nil

	programs       *programs               // nil if they are not watched
	ownsPrograms   bool                    // Run watches them; otherwise the agent does
	refusedRenewal atomic.Pointer[refusal] // see refusedForChain; nil if the last answer was an SVID
	issueTrial     func(context.Context, crypto.Signer) ([]*x509.Certificate, uint64, error)

	mu            sync.Mutex        // guards all below
	renewing      *x509.Certificate // the last SVID for which an early renewal was scheduled
	renewingChain []byte            // its chainID
	repeats       int               // consecutive early renewals that did not change the issuer
	unfit         uint64            // generation of the latest roots that the current SVID does not verify against
	since         time.Time         // when those roots first arrived
}

// KeeperConfig configures a Keeper.
type KeeperConfig struct {
	Client       client.Config // NewKeeper sets Current and Logger
	Logger       *slog.Logger
	Observe      func(error)               // receives the result of each renewal attempt; optional
	NotEnforcing func() []string           // as in client.SyncConfig
	Table        *consumers.Table          // records the identity's consumers; optional
	Streams      func() []sds.StreamStatus // the open streams, to report the names in use; optional

	jwt    *jwtsvid.Config            // see EnableJWT
	report func(podUID string) []byte // as in client.SyncConfig; optional

	programs *programs // optional
}

// NewKeeper connects an SVID rotator and a client. The client authenticates with the rotator's SVID and supplies its
// renewals.
func NewKeeper(c KeeperConfig) *Keeper {
	k := unconnectedKeeper(c)
	if c.Table != nil {
		c.Client.Agent = c.Table.ID()
	}
	if c.Table != nil && c.programs == nil {
		k.programs, k.ownsPrograms = newPrograms(c.Table), true
		k.programs.workloads = func() []workload { return []workload{{Keeper: k}} }
	}
	c.Client.Current = func() *trust.Identity {
		id, _ := k.Current()
		return id
	}
	c.Client.Logger, c.Client.KeyTypes = c.Logger, rotate.KeyTypes()
	k.client = client.New(c.Client)
	k.issueTrial = func(ctx context.Context, key crypto.Signer) ([]*x509.Certificate, uint64, error) {
		return k.client.IssueTrial(ctx, c.Client.ID, "", "", key)
	}
	k.jwt = c.jwtSource(context.Background(), jwtsvid.Identity{ID: c.Client.ID}, k.client, c.Logger)
	k.Keeper = rotate.NewKeeper(rotate.KeeperConfig{
		ID: c.Client.ID, Logger: c.Logger,
		Observe: func(err error) {
			if k.observe(err); c.Observe != nil {
				c.Observe(err)
			}
		},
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
		foreign: c.Client.Foreign, naming: c.Client.Naming, report: c.report, programs: c.programs,
		pinned: func() bool { return pinned != nil && pinned.Pinned() },
	}
}

// reconnected cuts short the backoff of a failing renewal, because a server is reachable again.
func (k *Keeper) reconnected() { k.Retry(2 * time.Second) }

// Run keeps the SVID, roots and CRLs up to date until ctx is canceled.
func (k *Keeper) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return k.Keeper.Run(ctx) })
	g.Go(func() error {
		s := client.SyncConfig{
			Served: k.served, Apply: k.apply, NotEnforcing: k.notices, Reissue: k.reissue, Names: k.names,
		}
		s.Connected, s.Report, s.Renew = k.reconnected, k.report, k.rename
		s.ReissueSome = k.reissueSome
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
	if k.ownsPrograms {
		g.Go(func() error { return k.programs.run(ctx) })
	}
	if k.cache != nil {
		g.Go(func() error { return k.cache.run(ctx) })
	}
	if k.naming != nil {
		g.Go(func() error { return k.naming.Run(ctx) })
	}
	return g.Wait()
}

// checkpoints returns the latest checkpoint of each issuance log, concatenated.
func (k *Keeper) checkpoints() string { return strings.Join(k.client.Checkpoints(), "\n") }

func (k *Keeper) served() ([]*trust.Identity, <-chan struct{}) {
	id, changed := k.Current()
	if id == nil {
		return nil, changed
	}
	return []*trust.Identity{id}, changed
}

// ready returns nil if the keeper has an identity within its validity period.
func ready(k *Keeper) error {
	id, _ := k.Current()
	if id == nil {
		return errors.New("no identity yet")
	}
	return pki.CheckPeriod("the identity", id.Leaf().NotBefore, id.NotAfter(), time.Now())
}
