package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
)

// pool keeps the SVIDs of many identities, with one Sync stream and one cache. Node mode and machine mode embed it.
type pool struct {
	settings *Settings
	config   IdentityConfig
	client   *client.Client
	cache    *svidCache
	owner    poolOwner
	status   agentStatus

	workers sync.WaitGroup // the goroutines of all members
	changed notify.Signal  // a member or an SVID changed
	keyType atomic.Value   // the ca.KeyType of the last SVID, with which a new member begins

	mu       sync.Mutex    // guards the rest, and the embedding mode's members
	bundle   *trust.Bundle // the latest from Sync or the cache
	listErr  error         // why the members may be out of date
	trustErr error         // why the agent rejects the CA
	ignored  string        // describes a listed member that the agent cannot read
}

// poolOwner is the *node or *machine that embeds a pool.
type poolOwner interface {
	client.PoolHandler
	cacheSource
	// members returns the pool's members in a stable order. It takes the pool's mu.
	members() []*poolMember
}

// newPool returns an empty pool. Until a server lists the members, the agent is not ready, for the reason unlisted.
func newPool(c modeConfig, owner poolOwner, unlisted error) (*pool, error) {
	cache, err := openCache(c.settings, owner, c.identities.Logger)
	if err != nil {
		return nil, c.settings.configError(err)
	}
	return &pool{
		settings: c.settings, config: c.identities, client: c.identities.newClient(), cache: cache, owner: owner,
		status: c.status, listErr: unlisted,
	}, nil
}

// restore loads the cache, and calls add for each entry with p.mu held.
func (p *pool) restore(add func(cacheEntry)) {
	bundle, entries := p.cache.load(p.client)
	defer p.changed.Notify()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.bundle = bundle
	for _, e := range entries {
		add(e)
	}
}

// Go runs a goroutine that the pool waits for, unless ctx is canceled.
func (p *pool) Go(ctx context.Context, run Component) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if ctx.Err() == nil {
		p.workers.Go(func() { run(ctx) })
	}
}

// wait waits for the goroutines of all members, whose context must be canceled.
func (p *pool) wait() {
	p.latestBundle() // takes mu, so that a caller that is starting a goroutine has done so
	p.workers.Wait()
}

func (p *pool) sync(ctx context.Context) error { return p.client.Sync(ctx, p.owner) }

// The exported methods below implement client.PoolHandler.

func (p *pool) Journaled(number uint64)     { p.config.Table.Journaled(number) }
func (p *pool) Report(podUID string) []byte { return p.status.report(podUID) }

// Applied saves an update, and lets the members whose identities it restores renew.
func (p *pool) Applied(u *chanceryv1.SyncUpdate) {
	p.cache.setUpdate(u)
	for _, m := range p.owner.members() {
		m.retryIfRestored()
	}
}

// Apply gives new roots and CRLs to every member. One that cannot take them yet does not hold up the others.
func (p *pool) Apply(b *trust.Bundle) (first error) {
	p.mu.Lock()
	p.bundle = b
	p.mu.Unlock()
	for _, m := range p.owner.members() {
		if err := m.Apply(b); err != nil && first == nil {
			first = fmt.Errorf("%s: %w", m, err)
		}
	}
	return first
}

// SetTrustError records why the agent cannot verify a server or its roots, which makes the agent unready. nil clears
// it.
func (p *pool) SetTrustError(err error) {
	if err != nil {
		err = fmt.Errorf("the agent rejects the CA: %w", err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.trustErr = err
}

func (p *pool) latestBundle() *trust.Bundle {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.bundle
}

// Reissue renews, within the given time, the members' SVIDs that one of the issuers has signed. only is nil, unless the
// rotation moves only some identities.
func (p *pool) Reissue(issuers [][]byte, within time.Duration, only *document.Portion) {
	due := collect.Filter(p.owner.members(), func(m *poolMember) bool { return m.toReissue(issuers, only) != nil })
	if within == 0 && only == nil {
		p.client.Batches.ExpectRenewals(len(due))
	}
	for _, m := range due {
		m.Reissue(issuers, within, only)
	}
}

// Connected makes each member retry a failing renewal soon, because a server is reachable again.
func (p *pool) Connected() {
	for _, m := range p.owner.members() {
		m.Connected()
	}
}

func (p *pool) Served() (ids []*trust.Identity, changed <-chan struct{}) {
	changed = p.changed.Next()
	for _, m := range p.owner.members() {
		if id := m.identity(); id != nil {
			ids = append(ids, id)
		}
	}
	return ids, changed
}

// Consumers returns the report that rotation gates rely on. It covers every SVID that the agent holds or has handed
// out, including those of evicted members.
func (p *pool) Consumers() (*chanceryv1.ConsumersState, <-chan struct{}) {
	changed := p.config.Table.Changed()
	var generation uint64
	if b := p.latestBundle(); b != nil {
		generation = b.Generation()
	}
	// SVIDs are read before the table: one that is handed out and replaced in between then appears in the table.
	members := p.owner.members()
	ids := make([]*trust.Identity, len(members))
	for i, m := range members {
		if ids[i] = m.identity(); ids[i] != nil {
			generation = min(generation, ids[i].Bundle.Generation())
		}
	}
	s := consumersState(p.config.Table, generation)
	for i, m := range members {
		pod := ""
		if m.kind == kindPod {
			pod = m.name
		}
		addHeld(s, ids[i], m.RenewsAt(), pod)
	}
	p.status.addEvidence(s, generation)
	return s, changed
}

// Notices describes the clients that ignore CRLs, a member that is ignored, and the members that get no CRLs.
func (p *pool) Notices() []string {
	out := p.status.notEnforcing()
	p.mu.Lock()
	if p.ignored != "" {
		out = append(out, syncwire.NoticeFallback+p.ignored)
	}
	p.mu.Unlock()
	for _, m := range p.owner.members() {
		if why := m.withheld(); why != "" {
			out = append(out, fmt.Sprintf("%s%s: %s", syncwire.NoticeNotServed, m, why))
		}
	}
	return out
}

// Names returns the requested trust domains that are unknown, and the requested names in former trust domains.
func (p *pool) Names() (unknown, former []string) {
	return namesOf(p.status.streams(), p.latestBundle())
}

// managers returns the managers of the members that have an SVID.
func (p *pool) managers() (all []*IdentityManager) {
	for _, m := range p.owner.members() {
		if m.identity() != nil {
			all = append(all, m.IdentityManager)
		}
	}
	return all
}

// readyFor reports whether the agent can serve its workloads, including new ones. It requires a list of members from a
// server, so that a rollout stops at an agent that serves only from its cache. A workload that the server denies, such
// as a revoked one, does not make the agent unready, and neither does an outage while all SVIDs are valid.
func (p *pool) readyFor(kind string) error {
	p.mu.Lock()
	err := cmp.Or(p.trustErr, p.listErr)
	p.mu.Unlock()
	if err != nil {
		return err
	}
	anyValid := false
	for _, m := range p.owner.members() {
		failure := m.failure.Load()
		if m.checkValidity() == nil {
			anyValid = true
		} else if failure != nil {
			return fmt.Errorf("%s has no valid SVID: %w", m, *failure)
		}
	}
	if !anyValid {
		return errors.New("no " + kind + " has a valid SVID")
	}
	return nil
}

func (p *pool) checkpoints() string { return strings.Join(p.client.Witness.Checkpoints(), "\n") }

func (p *pool) listError() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.listErr == nil {
		return ""
	}
	return text.Shorten(p.listErr.Error(), MaxReportedText)
}
