package revocation

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// A revocation is stored however many certificates it matches, so the room for them has to be shared. Replicas divide
// the CRLs' limit among themselves, and each fills its part round-robin over its identities. Status records do not name
// identities, so the CRLs are then filled round-robin over the revocations. Either way, only those with the most
// certificates lose entries.

// refillEvery is how often room that has become free is given to certificates that did not fit. Each time may send
// megabytes to every agent.
const refillEvery = 10 * time.Minute

// inFairOrder returns the certificates in an order of which every prefix is a fair selection: each round takes one
// certificate for each pair of revocation and identity, starting with the one that expires last. It reorders its
// argument.
func inFairOrder(all []Certificate) []Certificate {
	slices.SortFunc(all, func(a, b Certificate) int {
		if c := cmp.Or(cmp.Compare(a.Revocation, b.Revocation), cmp.Compare(a.SPIFFEID, b.SPIFFEID),
			b.NotAfter.Compare(a.NotAfter)); c != 0 {
			return c
		}
		return cmp.Compare(a.Serial, b.Serial)
	})
	var queues [][]Certificate
	for start, i := 0, 1; i <= len(all); i++ {
		if i == len(all) || all[i].Revocation != all[start].Revocation || all[i].SPIFFEID != all[start].SPIFFEID {
			queues = append(queues, all[start:i])
			start = i
		}
	}
	out := make([]Certificate, 0, len(all))
	for len(queues) > 0 {
		rest := queues[:0]
		for _, q := range queues {
			if out = append(out, q[0]); len(q) > 1 {
				rest = append(rest, q[1:])
			}
		}
		queues = rest
	}
	return out
}

// bound keeps found at no more than twice what the CRLs can list, and counts the rest in dropped. Caller holds mu.
func (m *Manager) bound() {
	if len(m.found) <= 2*m.maxFull {
		return
	}
	rest := inFairOrder(slices.Collect(maps.Values(m.found)))[m.maxFull:]
	for i := range rest {
		delete(m.found, rest[i].Serial)
	}
	m.dropped = m.dropped.add(rest)
}

// demand summarizes another replica's status record.
type demand struct {
	count   int // of certificates that need a CRL entry, including those that the record omits
	largest int // the revocation with the most of them in the record
}

// demands returns the demand of each other replica that has any, by log ID. Caller holds mu.
func (m *Manager) demands(doc *document.Document) map[uint32]demand {
	if m.peers.demands != nil {
		return m.peers.demands
	}
	m.peers.demands = map[uint32]demand{}
	now := time.Now()
	for _, l := range m.others(doc) {
		n := m.peers.statusOf(l)
		if n == nil {
			continue
		}
		counts := make([]int, len(m.predicates.All))
		live := 0
		for _, r := range n.Revoked {
			i, ok := m.predicates.ByID[r.Revocation]
			if ok && !now.After(r.NotAfter.Add(expiryGrace)) && !m.issuers.removed(r.Issuer) {
				counts[i]++
				live++
			}
		}
		if live > 0 { // otherwise the omitted ones, which expire first, no longer matter either
			m.peers.demands[l.ID] = demand{live + int(n.Omitted), slices.Index(counts, slices.Max(counts))}
		}
	}
	return m.peers.demands
}

// quota returns how many certificates this replica may put on the CRLs: an equal part, plus what other replicas leave
// of theirs. Caller holds mu.
func (m *Manager) quota(doc *document.Document) int {
	var others []int
	for _, d := range m.demands(doc) {
		others = append(others, d.count)
	}
	slices.Sort(others)
	left := max(0, m.maxFull-len(m.predicates.Serials)) // those are listed even if no log has them
	for len(others) > 0 && others[0] <= left/(len(others)+1) {
		left -= others[0]
		others = others[1:]
	}
	return left / (len(others) + 1)
}

// sharedRevoked returns as much of found as fits into the quota and the status record. It requires status records.
// Caller holds mu.
func (m *Manager) sharedRevoked(doc *document.Document) *statusrecord.Shared {
	quota := m.quota(doc)
	if m.own.shared != nil && len(m.own.shared.Revoked) <= quota {
		return m.own.shared
	}
	var key *[32]byte
	if m.config.Issuance != nil {
		key = new(m.config.Issuance.SerialKey())
	}
	pack := func(list []Certificate) statusrecord.Shared {
		all := make([]statusrecord.Revoked, len(list))
		for i, c := range list {
			all[i] = statusrecord.Revoked{
				Serial: c.Serial, NotAfter: c.NotAfter, Revocation: m.predicates.All[c.Revocation].ID, Issuer: c.Issuer,
			}
		}
		return m.config.StatusRecords.Pack(all, key)
	}
	now := time.Now()
	list := slices.Collect(maps.Values(m.found))
	var shared statusrecord.Shared
	if len(list) <= quota { // expired certificates leave the CRLs with the next number
		shared = pack(list)
	}
	m.own.unshared = nil
	m.own.full = false
	if len(shared.Revoked) < len(list) {
		list = inFairOrder(slices.DeleteFunc(list, func(c Certificate) bool { return c.gone(now) }))
		n := min(len(list), quota)
		// Pack omits arbitrary certificates, so the list is shortened in the fair order until all of it fits.
		for shared = pack(list[:n]); shared.Omitted > 0; shared = pack(list[:n]) {
			n = len(shared.Revoked) * 99 / 100
			m.own.full = true
		}
		m.own.unshared = m.own.unshared.add(list[n:])
	}
	shared.Omitted = m.own.unshared.count(now) + m.dropped.count(now)
	m.own.shared = &shared
	m.own.refilled = now
	m.all = nil
	m.dirty = true
	return m.own.shared
}

// refill lets certificates that did not fit use the room that has become free since. Caller holds mu.
func (m *Manager) refill(now time.Time) {
	if now.Sub(m.own.refilled).Abs() < refillEvery {
		return
	}
	m.own.refilled = now
	m.peers.demands = nil
	if m.own.shared != nil && m.own.shared.Omitted > 0 {
		m.own.shared = nil
	}
	if m.dropped.count(now) == 0 {
		return
	}
	live := 0
	for _, c := range m.found {
		if !c.gone(now) {
			live++
		}
	}
	if live < m.maxFull*9/10 {
		m.forget()
	}
}
