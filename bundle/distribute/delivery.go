package distribute

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/sync/hub"
)

// While proxies have CRLs, the workloads of an absent agent reject the leaves of any issuer that is newer than their
// CRLs. So each replica notes in its status record whether it has such an agent, and no issuer from outside is
// activated meanwhile, here or in another cluster. That is the invariant "Publish before signing" of DESIGN.md.

const (
	// absentMark is the first word of statusrecord.Evidence.SiblingCRLs while the replica has such an agent.
	absentMark = "absent"
	// acknowledgeTime is how long a connected agent may take to acknowledge a new issuer's CRL, without delaying it.
	acknowledgeTime = 2 * time.Second
)

var errAgentAbsent = errors.New("an agent that is absent or does not answer lacks its CRL")

// delivery tracks whether every agent has the CRLs of all issuers, and keeps that in the replica's status record.
// It is safe for concurrent use.
type delivery struct {
	config   *Config
	hub      *hub.Hub
	ledger   *evidence.Ledger
	sidecars *sidecarCRLs
	chosen   func() *siblings.Selection // returns the CRLs that proxies get
	sending  sync.Locker                // held while a selection is being sent

	mu        sync.Mutex // guards the rest; taken after sending
	since     time.Time  // when an issuer's CRL first appeared; zero once every agent has that CRL
	withdrawn time.Time  // when proxies stopped getting CRLs; zero once every agent knows
	absentAt  time.Time  // when hasAbsent last found an agent
	siblings  string     // the IDs of the siblings' issuers whose CRLs agents have
	recorded  string     // the last value of SiblingCRLs that was set in the status record
}

// recordIssuers starts to wait for the agents if a selection has a new issuer, and notes when it withdraws the CRLs.
// before is nil at the start.
func (d *delivery) recordIssuers(before, after *siblings.Selection, now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if before == nil || hasNewIssuer(before.All.Issuers, after.All.Issuers) {
		d.since = now
	}
	if before != nil && len(before.CRLs) > 0 && len(after.CRLs) == 0 {
		d.withdrawn = now
	}
}

// hasAbsent reports whether the ledger has an agent that has been absent since a time. It reuses a positive answer for
// a second, to spare the search. The caller holds mu.
func (d *delivery) hasAbsent(since, now time.Time) bool {
	if now.Sub(d.absentAt) < time.Second {
		return true
	}
	if !d.ledger.Inventory.HasAgentAbsentSince(since, now) {
		return false
	}
	d.absentAt = now
	return true
}

// enforcesSharedCRLs reports whether proxies have CRLs, and issuers may come from outside.
func (d *delivery) enforcesSharedCRLs() bool {
	return len(d.chosen().CRLs) > 0 && d.config.state().MayShareRoot(time.Now())
}

// await gives the connected agents a moment to acknowledge a new issuer's CRL, and records the outcome.
func (d *delivery) await(ctx context.Context) {
	d.mu.Lock()
	since := d.since
	d.mu.Unlock()
	if !since.IsZero() && d.enforcesSharedCRLs() {
		ctx, cancel := context.WithDeadline(ctx, since.Add(acknowledgeTime))
		defer cancel()
		d.hub.Wait(ctx)
	}
	d.record()
}

// record updates the status record, and reports whether an agent of this replica lacks a CRL that it needs.
func (d *delivery) record() (lacking bool) {
	d.sending.Lock() // waits for a selection that is being sent
	defer d.sending.Unlock()
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	switch {
	case d.since.IsZero(): // every agent has the CRLs of all issuers
	case d.enforcesSharedCRLs():
		all, have := d.hub.Counts()
		if lacking = have < all || d.hasAbsent(d.since, now); !lacking {
			d.since = time.Time{}
		}
	case !d.withdrawn.IsZero() && d.config.state().MayShareRoot(now): // an agent that left earlier still has its CRLs
		if lacking = d.hasAbsent(d.withdrawn, now); !lacking {
			d.withdrawn = time.Time{}
		}
	}
	words := strings.Fields(d.siblings)
	if lacking {
		words = slices.Insert(words, 0, absentMark)
	}
	for len(strings.Join(words, " ")) > statusrecord.MaxWhy {
		words = words[:len(words)-1]
	}
	if next := strings.Join(words, " "); next != d.recorded {
		d.ledger.SetSiblingCRLs(next)
		d.recorded = next
	}
	return lacking
}

// agentLacksCRL reports whether an agent of any live replica lacks the CRL of an issuer, while its proxies have CRLs.
func (d *delivery) agentLacksCRL() bool {
	if !d.config.state().MayShareRoot(time.Now()) {
		return false
	}
	live := d.config.Authority.Document().Live()
	marked := func(n statusrecord.Record) bool {
		return strings.HasPrefix(n.Evidence.SiblingCRLs, absentMark) &&
			slices.ContainsFunc(live, func(l document.LogState) bool { return l.Replica == n.Replica })
	}
	return d.record() || slices.ContainsFunc(d.config.StatusRecords.Others(), marked)
}

// recordSiblingCRLs keeps in the status record which siblings' CRLs this replica's agents have. As for the CRL of an
// own issuer, agents get announceTime to acknowledge them, and Istio's sidecars the time that kubelets need.
func (d *delivery) recordSiblingCRLs(ctx context.Context) error {
	recorded := ""
	return task.Loop{Every: time.Second}.Run(ctx, task.Do(func() {
		d.sending.Lock() // waits for a selection that is being sent
		next := d.chosen().Evidence()
		d.sending.Unlock()
		if next == recorded || d.sidecars.loading() {
			return
		}
		wait, cancel := context.WithTimeout(ctx, announceTime)
		defer cancel()
		d.hub.Wait(wait)
		// While an agent lacks a CRL, nothing is recorded, so the sibling keeps waiting. While a new root is
		// distributed, the rotation's own gates wait for that agent instead.
		if ctx.Err() != nil || (d.record() && !distributesRoot(d.config.state())) {
			return
		}
		d.mu.Lock()
		d.siblings = next
		recorded = next
		d.mu.Unlock()
		d.record()
	}))
}

// distributesRoot reports whether the gates of a root rotation wait for the agents. An admin can override those.
func distributesRoot(s *document.DomainState) bool {
	return s.Rotation != nil && s.Rotation.Kind == document.KindRoot && s.Rotation.Phase == document.PhaseDistribute
}

// mayLeaveAgentsBehind reports whether a new root is distributed with an override, or for a compromise. Such a rotation
// does not wait for absent agents. Any other also waits for an agent that has acknowledged the root, but left before
// the CRLs under it arrived.
func mayLeaveAgentsBehind(s *document.DomainState) bool {
	return distributesRoot(s) && (len(s.Rotation.Overrides) > 0 || !s.Succession().Goal().Planned)
}
