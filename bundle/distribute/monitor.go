package distribute

import (
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/sync/hub"
)

// Monitor reports on revocations, CRLs and their consumers, for the server's status. It is safe for concurrent use.
type Monitor struct {
	config    *Config
	manager   *revocation.Manager
	sender    *sender
	hub       *hub.Hub
	ledger    *evidence.Ledger
	siblings  *siblings.Set
	sidecars  *sidecarCRLs
	held      heldCRLs
	replicas  replicaProgress
	agentless agentlessClients
}

// Status reports on revocations and agents without blocking. It is nil until CRLs have first been computed.
func (m *Monitor) Status() *health.CRLs {
	if !refreshed(m.manager) {
		return nil
	}
	s := m.manager.State()
	all, have := m.hub.Counts()
	out := &health.CRLs{
		Off: s.Off, Stale: s.Stale, Revocations: uint64(len(s.Revocations)), Agents: uint32(all),
		Acknowledged: uint32(have), Error: health.ErrorText(s.Err), Failing: health.TimeOrNil(s.Failing),
		NextUpdate: health.TimeOrNil(s.NextUpdate), Due: health.TimeOrNil(s.Due),
		Published: health.TimeOrNil(m.hub.Published()),
	}
	for _, n := range s.Counts {
		out.Certificates += n
	}
	if len(s.Revocations) > 0 {
		out.Stale = slices.Concat(s.Stale, s.MissingLogs)
	}
	crls := m.sender.selection()
	out.Off = slices.Concat(out.Off, withheld(crls.Missing))
	out.Stale = slices.Concat(out.Stale, crls.Stale)
	if crls.Revoking { // noCRL is harmless while nothing is revoked
		out.Off = append(out.Off, withheld(crls.Disabled)...)
	}
	return out
}

// Problems returns a finding for each replica that has not confirmed a revocation in time, and for each identity that
// is not revoked and has more certificates than the CRLs of some clients hold. It adds those about clients
// without an agent, and about siblings.
func (m *Monitor) Problems() (out []health.Finding) {
	now := time.Now()
	for _, l := range m.replicas.lagging() {
		if now.Sub(l.since.Time).Abs() >= health.Grace("revocation.unconfirmed") {
			out = append(out, health.Found("revocation.unconfirmed", health.Warning, "replica "+l.replica,
				"has not confirmed the revocation of %s at %s, or any later one", l.since.Predicate.String(),
				text.Time(l.since.Time)))
		}
	}
	large := m.hub.Issuances.LargeHolders(now, revocation.MaxEntries)
	for _, id := range slices.Sorted(maps.Keys(large)) {
		if !m.manager.Set().Identity(id) {
			out = append(out, health.Found("identity.many-certificates", health.Warning, id,
				"has at least %d unexpired certificates from this server", large[id]))
		}
	}
	withoutCRLs, fallbacks := m.hub.Fallbacks()
	return slices.Concat(out, m.revocationProblems(), m.siblingProblems(),
		fallbackProblems(withoutCRLs, fallbacks, m.sender.federationError()),
		health.Warn("machine.copied", "some enrollments", "are used by two agents", m.hub.Copies()...),
		forgottenProblems(m.config.state(), now))
}

// HeldAdvice warns that the first revocation will be held back. It returns "" if it will not, or if the finding
// crl.held already says so.
func (m *Monitor) HeldAdvice() string {
	if remedy := m.held.remedy(); remedy != "" && m.held.heldBack() == "" {
		return undeclaredAdvice + remedy + "."
	}
	return ""
}

// AbsentAgents returns the agents that are not connected here and may still serve SVIDs, but only while their workloads
// could miss something: a revocation, or a change of keys within maxTTL. After that, their SVIDs have expired.
func (m *Monitor) AbsentAgents(state *document.DomainState, maxTTL time.Duration) []evidence.AbsentAgent {
	now := time.Now()
	revoking := m.sender.selection().Revoking || anyFound(m.manager.State().Counts)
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
	return m.ledger.Inventory.AbsentAgents(now)
}

// RecordedAgents returns the agents that are not connected here and may still serve SVIDs.
func (m *Monitor) RecordedAgents() []evidence.AbsentAgent {
	return m.ledger.Inventory.AbsentAgents(time.Now())
}
