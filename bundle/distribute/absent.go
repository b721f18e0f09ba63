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
	"github.com/chancery-project/chancery/rotate/evidence"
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

// delivery tracks whether every agent has the CRLs of all issuers.
type delivery struct {
	mu        sync.Mutex // guards all fields; taken after sent.mu
	since     time.Time  // when an issuer's CRL first appeared; zero once every agent has that CRL
	withdrawn time.Time  // when proxies stopped getting CRLs; zero once every agent knows
	absentAt  time.Time  // when hasAbsent last found an agent
	siblings  string     // the IDs of the siblings' issuers whose CRLs agents have
	recorded  string     // the last value of SiblingCRLs that was set in the status record
}

// recordIssuers starts to wait for the agents if a selection has a new issuer, and notes when it withdraws the CRLs.
// before is nil at the start.
func (v *delivery) recordIssuers(before, after *siblings.Selection, now time.Time) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if before == nil || hasNewIssuer(before.All.Issuers, after.All.Issuers) {
		v.since = now
	}
	if before != nil && len(before.CRLs) > 0 && len(after.CRLs) == 0 {
		v.withdrawn = now
	}
}

// hasAbsent reports whether the ledger has an agent that has been absent since a time. It reuses a positive answer for
// a second, to spare the search. The caller holds mu.
func (v *delivery) hasAbsent(l *evidence.Ledger, since, now time.Time) bool {
	if now.Sub(v.absentAt) < time.Second {
		return true
	}
	if !l.Inventory.HasAgentAbsentSince(since, now) {
		return false
	}
	v.absentAt = now
	return true
}

// enforcesSharedCRLs reports whether proxies have CRLs, and issuers may come from outside.
func (d *Distributor) enforcesSharedCRLs() bool {
	return len(d.selection().CRLs) > 0 && d.state().MayShareRoot(time.Now())
}

// awaitDelivery gives the connected agents a moment to acknowledge a new issuer's CRL, and records the outcome.
func (d *Distributor) awaitDelivery(ctx context.Context) {
	d.delivery.mu.Lock()
	since := d.delivery.since
	d.delivery.mu.Unlock()
	if !since.IsZero() && d.enforcesSharedCRLs() {
		ctx, cancel := context.WithDeadline(ctx, since.Add(acknowledgeTime))
		defer cancel()
		d.hub.Wait(ctx)
	}
	d.recordDelivery()
}

// recordDelivery updates the status record, and reports whether an agent of this replica lacks a CRL that it needs.
func (d *Distributor) recordDelivery() (lacking bool) {
	d.sent.mu.Lock() // waits for a selection that is being sent
	defer d.sent.mu.Unlock()
	v := &d.delivery
	v.mu.Lock()
	defer v.mu.Unlock()
	now := time.Now()
	switch {
	case v.since.IsZero(): // every agent has the CRLs of all issuers
	case d.enforcesSharedCRLs():
		all, have := d.hub.Counts()
		if lacking = have < all || v.hasAbsent(d.ledger, v.since, now); !lacking {
			v.since = time.Time{}
		}
	case !v.withdrawn.IsZero() && d.state().MayShareRoot(now): // an agent that left earlier still has its CRLs
		if lacking = v.hasAbsent(d.ledger, v.withdrawn, now); !lacking {
			v.withdrawn = time.Time{}
		}
	}
	words := strings.Fields(v.siblings)
	if lacking {
		words = slices.Insert(words, 0, absentMark)
	}
	for len(strings.Join(words, " ")) > statusrecord.MaxWhy {
		words = words[:len(words)-1]
	}
	if next := strings.Join(words, " "); next != v.recorded {
		d.ledger.SetSiblingCRLs(next)
		v.recorded = next
	}
	return lacking
}

// agentLacksCRL reports whether an agent of any live replica lacks the CRL of an issuer, while its proxies have CRLs.
func (d *Distributor) agentLacksCRL() bool {
	if !d.state().MayShareRoot(time.Now()) {
		return false
	}
	live := d.config.Authority.Document().Live()
	marked := func(n statusrecord.Record) bool {
		return strings.HasPrefix(n.Evidence.SiblingCRLs, absentMark) &&
			slices.ContainsFunc(live, func(l document.LogState) bool { return l.Replica == n.Replica })
	}
	return d.recordDelivery() || slices.ContainsFunc(d.config.StatusRecords.Others(), marked)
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

// AbsentAgents returns the agents that are not connected here and may still serve SVIDs, but only while their workloads
// could miss something: a revocation, or a change of keys within maxTTL. After that, their SVIDs have expired.
func (d *Distributor) AbsentAgents(state *document.DomainState, maxTTL time.Duration) []evidence.AbsentAgent {
	now := time.Now()
	revoking := d.selection().Revoking || anyFound(d.manager.State().Counts)
	newJWTKey := slices.ContainsFunc(state.JWTKeys, func(k document.JWTKey) bool {
		replaced := k.State == document.JWTTainted || k.State == document.JWTRetiring
		return replaced && now.Sub(k.Since) < maxTTL
	})
	lead := time.Duration(0) // how long after its arrival another CA's key begins to sign
	if state.Parent != nil {
		lead = state.Parent.JWTLead
	}
	newJWTKey = newJWTKey || slices.ContainsFunc(state.Hierarchy().FleetJWTKeys(), func(k document.SharedJWTKey) bool {
		return now.Sub(k.Added) < maxTTL+lead
	})
	stolenRoot := slices.ContainsFunc(state.Past, func(r document.PastRotation) bool {
		return r.Reason == document.ReasonCompromised && now.Sub(r.Ended) < maxTTL
	})
	if !revoking && !newJWTKey && !stolenRoot {
		return nil
	}
	return d.ledger.Inventory.AbsentAgents(now)
}

// RecordedAgents returns the agents that are not connected here and may still serve SVIDs.
func (d *Distributor) RecordedAgents() []evidence.AbsentAgent {
	return d.ledger.Inventory.AbsentAgents(time.Now())
}
