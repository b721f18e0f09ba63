package evidence

import (
	"slices"
	"strconv"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/health/delivered"
)

// This file applies skips. With a skip, an admin tells a rotation not to wait for a consumer, an identity, a node or a
// machine. To skip one consumer of an agent, the agent's report is computed again without it.

// SetSkips gives the ledger the consumers that an admin has skipped in the current rotation.
func (l *Ledger) SetSkips(all []wait.Skip) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.skips = all
}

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
// consumers'. named is how many details are kept.
func (s *Stream) remainderOf(m *chanceryv1.ConsumersState, named int) *remainder {
	if m.OwnGeneration == nil {
		return nil
	}
	r := &remainder{generation: m.GetOwnGeneration(), renewals: renewalsOf(m)}
	r.agent = Agent(s.ledger.canonicalID(s.identity), m.GetAgent())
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

// skipOf returns the skip for one consumer or watched program of a report. A program has no ID, so it uses that of the
// consumer with the same name. All consumers that have exited share one skip.
func (x *report) skipOf(d detail) wait.Skip {
	if d.exited {
		return wait.Exited
	}
	id := d.id
	for i := 0; id == "" && i < len(x.details); i++ {
		if x.details[i].Name == d.Name {
			id = x.details[i].id
		}
	}
	if id == "" {
		id = d.Pod + " " + d.Name
	}
	return wait.Consumer(hash("process", strconv.FormatUint(x.remainder.agent, 16), id))
}

// identitySkip returns the skip of an identity that covers a consumer, or "". One that has only just left may be
// reconnecting, so it is not covered yet.
func (d detail) identitySkip() wait.Skip {
	if !d.Disconnected || d.recent {
		return ""
	}
	return wait.IdentityOf(d.workload)
}

// offer returns the skip to suggest for a consumer: the skip of its identity if that also covers another consumer, and
// otherwise its own.
func (x *report) offer(d detail) wait.Skip {
	shared := d.identitySkip()
	isSibling := func(o detail) bool { return o.id != d.id && !o.exited && o.identitySkip() == shared }
	if !d.exited && shared.Valid() && slices.ContainsFunc(x.details, isSibling) {
		return shared
	}
	return x.skipOf(d)
}

func (l *Ledger) skipsAny(all ...wait.Skip) bool {
	return slices.ContainsFunc(all, func(s wait.Skip) bool { return slices.Contains(l.skips, s) })
}

// withoutSkipped returns an entry as the gates see it, which may be a copy. The caller holds mu and the shard.
func (l *Ledger) withoutSkipped(consumer uint64, e *entry, now int64) *entry {
	if len(l.skips) == 0 {
		return e
	}
	rest := *e
	rest.reports = slices.Clone(e.reports)
	location := e.locate(Laggard{})
	rest.skipped = l.skipsAny(wait.Covering(consumer, location.Node, location.Machine)...)
	for i := range rest.reports {
		x := &rest.reports[i]
		if x.remainder != nil && l.skipsAny(wait.Consumer(x.remainder.agent)) { // e may be its stand-in
			rest.skipped = true
		}
		if rest.skipped {
			x.watched = nil // their failures pause nothing
		} else if x.remainder != nil {
			l.dropSkipped(x, now)
		}
	}
	return &rest
}

// dropSkipped computes a copy of a report again, without the skipped consumers.
func (l *Ledger) dropSkipped(x *report, now int64) {
	leavesAbsent := l.leavesAbsent()
	if leavesAbsent {
		x.groups = x.groupsWithoutAbsent(now)
	}
	skipped := func(d detail) bool {
		if leavesAbsent && x.hasLeft(d, now) {
			return true
		}
		// A skip that was given while the consumer ran still applies after it has exited.
		whileRunning := detail{id: d.id, Name: d.Name, Pod: d.Pod}
		return l.skipsAny(x.skipOf(d), x.skipOf(whileRunning), d.identitySkip())
	}
	x.watched = slices.DeleteFunc(slices.Clone(x.watched), func(p program) bool {
		return skipped(detail{Name: p.name, Pod: p.pod})
	})
	kept := slices.DeleteFunc(slices.Clone(x.details), skipped)
	if len(kept) == len(x.details) {
		return
	}
	x.details = kept
	x.pods = nil
	x.generation = x.remainder.generation
	issuers := slices.Clone(x.remainder.issuers)
	for _, d := range kept {
		x.generation = min(x.generation, d.Generation)
		issuers = append(issuers, d.Issuers...)
	}
	x.held = slices.DeleteFunc(slices.Clone(x.held), func(h leaf) bool { return !slices.Contains(issuers, h.issuer) })
}
