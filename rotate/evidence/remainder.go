package evidence

import (
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health/delivered"
)

// remainder is the part of a report that no skip of single consumers removes: the agent itself, and the consumers that
// the ledger does not keep by name.
type remainder struct {
	generation uint64    // the lowest bundle generation among them
	issuers    []uint64  // the issuers of their SVIDs
	agent      uint64    // the agent's consumer ID, also in a stand-in's report
	renewals   []renewal // of the agent's own SVIDs
	renewed    time.Time // when the agent last replaced all its own SVIDs of an issuer, if this replica saw that
}

// remainderOf returns the remainder of a report. It returns nil for istiod's report, which has no state apart from its
// consumers'. agent is the agent's consumer ID, and named is how many details are kept.
func remainderOf(m *chanceryv1.ConsumersState, agent uint64, named int) *remainder {
	if m.OwnGeneration == nil {
		return nil
	}
	r := &remainder{generation: m.GetOwnGeneration(), renewals: renewalsOf(m), agent: agent}
	all := m.GetDetails()
	unnamed := map[uint64]bool{}
	for _, c := range all[min(named, len(all)):] {
		r.generation = min(r.generation, c.GetGeneration())
		for _, id := range c.GetIssuers() {
			unnamed[delivered.IssuerKey(id)] = true
		}
	}
	if m.GetOmitted() > 0 && len(all) > 0 { // the agent omits those that are least behind
		r.generation = min(r.generation, all[len(all)-1].GetGeneration())
	}
	for _, h := range m.GetHeld() {
		if key := delivered.IssuerKey(h.GetIssuer()); h.GetOwn() != nil || unnamed[key] || m.GetOmitted() > 0 {
			r.issuers = append(r.issuers, key)
		}
	}
	return r
}

// renewal is when an agent renews its own SVIDs from one issuer, in seconds.
type renewal struct {
	issuer                uint64
	first, last, interval uint32 // the earliest and the latest renewal, and half of the lifetime
}

func renewalsOf(m *chanceryv1.ConsumersState) (all []renewal) {
	for _, h := range m.GetHeld() {
		if own := h.GetOwn(); own != nil {
			all = append(all, renewal{
				issuer: delivered.IssuerKey(h.GetIssuer()), interval: uint32(own.GetLifetime().GetSeconds() / 2),
				first: uint32(own.GetFirstRenewal().GetSeconds()), last: uint32(own.GetLastRenewal().GetSeconds()),
			})
		}
	}
	return all
}
