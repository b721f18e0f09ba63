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

	"github.com/chancery-project/chancery/agent/jwtsvid"
	"github.com/chancery-project/chancery/ca/closures"
	"github.com/chancery-project/chancery/rotate"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// IdentityManager manages one identity. Its rotate.Rotator decides when to renew the SVID, and its requester asks a
// server for the new one. With a client of its own, it is the client.Handler of its Sync stream.
type IdentityManager struct {
	*rotate.Rotator
	config    IdentityConfig
	requester *requester
	logger    *slog.Logger
	pinned    pinnedTrust     // nil if there is none
	jwt       *jwtsvid.Source // nil: no JWT-SVIDs

	lastError      atomic.Value                   // a string: why the last request for an SVID failed
	lastRefusal    atomic.Pointer[client.Refused] // nil unless a server has refused that request
	revocation     atomic.Pointer[revocation]     // the last refusal because the identity is revoked
	refusedRenewal atomic.Pointer[refusal]        // the first refusal of its names or key since the last SVID

	mu            sync.Mutex        // guards all below
	renewing      *x509.Certificate // the last SVID for which an early renewal was scheduled
	renewingChain []byte            // its chainID
	repeats       int               // consecutive early renewals that did not change the issuer
	unfit         uint64            // generation of the latest roots that the current SVID does not verify against
	since         time.Time         // when those roots first arrived
}

var _ client.Renamer = (*IdentityManager)(nil)

// pinnedTrust is a *client.PinnedTrust.
type pinnedTrust interface{ Pinned() bool }

// renewalObserver learns the result of each request for an SVID.
type renewalObserver interface{ afterRenewal(error) }

// IdentityConfig configures an IdentityManager.
type IdentityConfig struct {
	Client  client.Config // NewIdentityManager sets Current and Logger
	Logger  *slog.Logger
	Observe func(error)      // receives the result of each renewal attempt; optional
	Table   *consumers.Table // records the identity's consumers; optional

	// The rest is optional.
	jwt      *jwtsvid.Config
	observer renewalObserver
	stopped  <-chan struct{} // closed when the agent stops
}

// newClient returns the client of an agent's managers.
func (c IdentityConfig) newClient() *client.Client {
	c.Client.Logger = c.Logger
	c.Client.KeyTypes = rotate.KeyTypes()
	if c.Table != nil {
		c.Client.Agent = c.Table.ID()
	}
	return client.New(c.Client)
}

// NewIdentityManager returns a manager with a client of its own, which authenticates with the managed SVID.
func NewIdentityManager(c IdentityConfig) *IdentityManager {
	k := new(IdentityManager)
	c.Client.Current = k.identity
	k.init(context.Background(), c, &requester{client: c.newClient(), subject: subject{id: c.Client.ID}})
	return k
}

// init builds the manager in place, because a client may refer to it. It serves JWT-SVIDs until ctx is canceled.
func (k *IdentityManager) init(ctx context.Context, c IdentityConfig, r *requester) {
	if c.Client.Closures == nil { // the manager then knows of no revoked identity
		c.Client.Closures = new(closures.Tracker)
	}
	*k = IdentityManager{
		Rotator: rotate.NewRotator(rotate.RotatorConfig{
			ID: r.id, Logger: c.Logger, KeyType: r.firstKeyType(), Issue: k.issue, Observe: k.afterRenewal,
		}),
		config: c, requester: r, logger: c.Logger,
	}
	if c.Client.PinnedTrust != nil {
		k.pinned = c.Client.PinnedTrust
	}
	if c.jwt != nil {
		id := jwtsvid.Identity{ID: r.id, PodUID: r.podUID, Registration: r.registration}
		k.jwt = c.jwt.NewSource(ctx, id, r.client, c.Logger)
	}
}

// identity returns the current SVID, or nil before the first.
func (k *IdentityManager) identity() *trust.Identity {
	id, _ := k.Current()
	return id
}

// issue requests the next SVID. The rotate.Rotator calls it when a renewal is due.
func (k *IdentityManager) issue(ctx context.Context, key crypto.Signer) (rotate.Issued, error) {
	return k.requester.issue(ctx, key, k.identity())
}

// afterRenewal passes on the result of a renewal.
func (k *IdentityManager) afterRenewal(err error) {
	k.observe(err)
	if k.config.Observe != nil {
		k.config.Observe(err)
	}
	if k.config.observer != nil {
		k.config.observer.afterRenewal(err)
	}
}

// Run keeps the SVID, roots and CRLs up to date until ctx is canceled. It is for a manager with its own client.
// A pool's members share one Sync stream, and run only their rotate.Rotator.
func (k *IdentityManager) Run(ctx context.Context) error {
	return runAll(ctx, k.Rotator.Run, k.sync)
}

func (k *IdentityManager) sync(ctx context.Context) error { return k.requester.client.Sync(ctx, k) }

// checkpoints returns the latest checkpoint of each issuance log, concatenated.
func (k *IdentityManager) checkpoints() string {
	return strings.Join(k.requester.client.Witness.Checkpoints(), "\n")
}

// checkValidity returns nil if the manager has an identity within its validity period.
func (k *IdentityManager) checkValidity() error {
	id, _ := k.Current()
	if id == nil {
		return errors.New("no identity yet")
	}
	return pki.CheckPeriod("the identity", id.Leaf().NotBefore, id.NotAfter(), time.Now())
}
