package revocation

import (
	"cmp"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// union returns, by serial, the revoked certificates that any listed replica has found, plus revoked serials that are
// in no log. All replicas compute the same result.
func (k *collector) union(doc *document.Document) map[string]Certificate {
	if k.all != nil {
		return k.all
	}
	all := map[string]Certificate{}
	add := func(c Certificate) {
		if have, ok := all[c.Serial]; !ok || before(&c, &have) {
			all[c.Serial] = c
		}
	}
	addAll := func(revoked []statusrecord.Revoked) {
		for _, r := range revoked {
			if i, ok := k.loaded.predicates.ByID[r.Revocation]; ok { // otherwise it is from another document version
				add(Certificate{Serial: r.Serial, Issuer: r.Issuer, NotAfter: r.NotAfter, Revocation: i})
			}
		}
	}
	if k.config.StatusRecords == nil {
		for _, c := range k.matches.found {
			add(c)
		}
	} else {
		addAll(k.sharedRevoked(doc).Revoked)
		for _, l := range k.peers.others(doc) {
			if n := k.peers.statusOf(l); n != nil {
				addAll(n.Revoked)
			}
		}
	}
	for serial, i := range k.loaded.predicates.Serials {
		// A revoked serial that is in no log is listed too, because it may have been signed without being logged.
		if _, ok := all[serial]; !ok && k.loaded.predicates.All[i].Until != nil {
			all[serial] = Certificate{Serial: serial, NotAfter: *k.loaded.predicates.All[i].Until, Revocation: i}
		}
	}
	k.all = all
	k.unions++
	return all
}

// before reports whether a takes precedence over b, if both report one serial. The earlier revocation wins, then the
// higher issuer ID (so any known one), and then the later expiry. Every replica must choose alike.
func before(a, b *Certificate) bool {
	return cmp.Or(cmp.Compare(a.Revocation, b.Revocation), -strings.Compare(a.Issuer, b.Issuer),
		-a.NotAfter.Compare(b.NotAfter)) < 0
}

// renewals yields the certificates that any replica has found for the revocations that cover renewals, even those that
// have expired.
func (k *collector) renewals() iter.Seq[Certificate] {
	return func(yield func(Certificate) bool) {
		if len(k.loaded.predicates.ancestors) == 0 {
			return
		}
		for _, c := range k.matches.found {
			if k.loaded.predicates.coversRenewals(c.Revocation) &&
				!yield(Certificate{Serial: c.Serial, NotAfter: c.NotAfter, Revocation: c.Revocation}) {
				return
			}
		}
		for n := range k.peers.records {
			for _, r := range k.peers.records[n].Revoked {
				if i, ok := k.loaded.predicates.ByID[r.Revocation]; ok && k.loaded.predicates.coversRenewals(i) &&
					!yield(Certificate{Serial: r.Serial, NotAfter: r.NotAfter, Revocation: i}) {
					return
				}
			}
		}
	}
}

// orphans describes the revoked certificates that no CRL can list, because their issuer is not among the signers.
func (k *collector) orphans(signers []authority.CRLSigner, now time.Time) []string {
	var all []Certificate
	for serial, c := range k.union(k.config.Authority.Document()) {
		if !slices.ContainsFunc(signers, func(s authority.CRLSigner) bool { return s.ID == c.Issuer }) {
			c.issued = k.matches.found[serial].issued
			all = append(all, c)
		}
	}
	return withoutSigner(all, signers, k.loaded.issuers, now)
}

// count sets the certificates of a result to the matches of its stored revocation: those in this replica's log, even if
// another revocation has them too, and those that other replicas have shared.
func (k *collector) count(r *Result) {
	i, ok := k.loaded.predicates.ByID[r.Revocation]
	if !ok {
		return
	}
	now := time.Now()
	p := NewPredicates(k.loaded.predicates.lineage, k.loaded.predicates.All[i:i+1])
	same := map[int]bool{i: true} // an admin may have repeated a scoped admin's revocation, which has the matches
	for _, other := range k.loaded.predicates.ids[document.IdentityPath(k.loaded.predicates.All[i].SPIFFEID)] {
		same[other] = same[other] || k.loaded.predicates.All[other].Scoped()
	}
	var all []Certificate
	var count uint64
	add := func(c Certificate) {
		count++
		if count <= maxListed {
			all = append(all, c)
		}
	}
	for _, c := range k.matches.found {
		if now.Before(c.NotAfter) && (c.Revocation == i || p.Match(&audit.Record{
			Serial: c.Serial, SPIFFEID: c.SPIFFEID, Time: time.Unix(0, c.issued),
			Requester: audit.Requester{Cluster: c.Cluster, Node: c.Node},
		}) >= 0) {
			add(c)
		}
	}
	for _, c := range k.union(k.config.Authority.Document()) {
		if _, own := k.matches.found[c.Serial]; !own && same[c.Revocation] && now.Before(c.NotAfter) && c.Issuer != "" {
			c.SPIFFEID = k.loaded.predicates.All[i].SPIFFEID
			add(c)
		}
	}
	for h, g := range k.matches.dropped {
		if same[h.revocation] && now.Before(g.until) {
			count += uint64(g.count)
		}
	}
	if count > r.Count {
		slices.SortFunc(all, func(a, b Certificate) int {
			return cmp.Or(a.NotAfter.Compare(b.NotAfter), cmp.Compare(a.issued, b.issued),
				cmp.Compare(a.Serial, b.Serial))
		})
		r.Certificates = all
		r.Count = count
	}
}
