package revocation

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/text"
)

// refillEvery is how often room that has become free is given to certificates that did not fit. Each time may send
// megabytes to every agent.
const refillEvery = 10 * time.Minute

// ownRecord chooses the revoked certificates for this replica's status record.
//
// A revocation is stored however many certificates it matches, so the room for them has to be shared. Replicas divide
// the CRLs' limit among themselves, and each fills its part round-robin over its identities. Status records do not name
// identities, so the CRLs are then filled round-robin over the revocations. Either way, only those with the most
// certificates lose entries.
type ownRecord struct {
	config  *Config
	limits  *crlLimits
	loaded  *loadedDocument
	matches *ownMatches
	peers   *peerRecords

	shared   *statusrecord.Shared // the record's entries; nil to rebuild from the matches
	unshared gaps                 // the matches that are not in shared
	full     bool                 // the size of the status record limits shared
	refilled time.Time            // when shared was last rebuilt or reviewed
	demands  map[uint32]demand    // the cached result of peerDemands; nil to rebuild
}

// share returns as much of the matches as fits into the quota and the status record. rebuilt reports whether that is
// not the last result. It requires status records.
func (o *ownRecord) share(doc *document.Document) (_ *statusrecord.Shared, rebuilt bool) {
	quota := o.quota(doc)
	if o.shared != nil && len(o.shared.Revoked) <= quota {
		return o.shared, false
	}
	var key *[32]byte
	if o.config.Issuance != nil {
		key = new(o.config.Issuance.SerialKey())
	}
	pack := func(list []Certificate) statusrecord.Shared {
		all := make([]statusrecord.Revoked, len(list))
		for i, c := range list {
			all[i] = statusrecord.Revoked{
				Serial: c.Serial, NotAfter: c.NotAfter, Revocation: o.loaded.predicates.All[c.Revocation].ID, Issuer: c.Issuer,
			}
		}
		return o.config.StatusRecords.Pack(all, key)
	}
	now := time.Now()
	list := slices.Collect(maps.Values(o.matches.found))
	var shared statusrecord.Shared
	if len(list) <= quota { // expired certificates leave the CRLs with the next number
		shared = pack(list)
	}
	o.unshared = nil
	o.full = false
	if len(shared.Revoked) < len(list) {
		list = inFairOrder(slices.DeleteFunc(list, func(c Certificate) bool { return c.gone(now) }))
		n := min(len(list), quota)
		// Pack omits arbitrary certificates, so the list is shortened in the fair order until all of it fits.
		for shared = pack(list[:n]); shared.Omitted > 0; shared = pack(list[:n]) {
			n = len(shared.Revoked) * 99 / 100
			o.full = true
		}
		o.unshared = o.unshared.add(list[n:])
	}
	shared.Omitted = o.unshared.count(now) + o.matches.dropped.count(now)
	o.shared = &shared
	o.refilled = now
	return o.shared, true
}

// quota returns how many certificates this replica may put on the CRLs: an equal part, plus what other replicas leave
// of theirs.
func (o *ownRecord) quota(doc *document.Document) int {
	var others []int
	for _, d := range o.peerDemands(doc) {
		others = append(others, d.count)
	}
	slices.Sort(others)
	left := max(0, o.limits.maxFull-len(o.loaded.predicates.Serials)) // those are listed even if no log has them
	for len(others) > 0 && others[0] <= left/(len(others)+1) {
		left -= others[0]
		others = others[1:]
	}
	return left / (len(others) + 1)
}

// demand summarizes another replica's status record.
type demand struct {
	count   int // of certificates that need a CRL entry, including those that the record omits
	largest int // the revocation with the most of them in the record
}

// peerDemands returns the demand of each other replica that has any, by log ID.
func (o *ownRecord) peerDemands(doc *document.Document) map[uint32]demand {
	if o.demands != nil {
		return o.demands
	}
	o.demands = map[uint32]demand{}
	now := time.Now()
	for _, l := range o.peers.others(doc) {
		n := o.peers.statusOf(l)
		if n == nil {
			continue
		}
		counts := make([]int, len(o.loaded.predicates.All))
		live := 0
		for _, r := range n.Revoked {
			i, ok := o.loaded.predicates.ByID[r.Revocation]
			if ok && !now.After(r.NotAfter.Add(expiryGrace)) && !o.loaded.issuers.removed(r.Issuer) {
				counts[i]++
				live++
			}
		}
		if live > 0 { // otherwise the omitted ones, which expire first, no longer matter either
			o.demands[l.ID] = demand{live + int(n.Omitted), slices.Index(counts, slices.Max(counts))}
		}
	}
	return o.demands
}

// review reports whether refillEvery has passed. If so, it discards the demands, and a record that omits something.
func (o *ownRecord) review(now time.Time) (due bool) {
	if now.Sub(o.refilled).Abs() < refillEvery {
		return false
	}
	o.refilled = now
	o.demands = nil
	if o.shared != nil && o.shared.Omitted > 0 {
		o.shared = nil
	}
	return true
}

// omittedByPeers describes the revoked certificates for which the other replicas have no room.
func (o *ownRecord) omittedByPeers(doc *document.Document) (out []string) {
	for _, l := range o.peers.others(doc) {
		if d, ok := o.peerDemands(doc)[l.ID]; ok && o.peers.statusOf(l).Omitted > 0 {
			r := &o.loaded.predicates.All[d.largest]
			out = append(out, fmt.Sprintf(
				"the CRLs have no room for %s that replica %s issued, whose largest revocation is %s (%s). Peers "+
					"that check only CRLs accept them until they expire. %s",
				text.Count(o.peers.statusOf(l).Omitted, "revoked certificate"), nameOf(l), r.ID, r.Predicate.String(),
				replaceRoot))
		}
	}
	return out
}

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
