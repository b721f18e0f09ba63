package revocation

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
)

// maxGapLines limits the revocations that are described one by one.
const maxGapLines = 10

// replaceRoot is the remedy for certificates that are on no CRL.
var replaceRoot = "To invalidate them sooner, replace the root, which cannot be undone; if the server has its key, " +
	"run `" + advice.WithDeadline(advice.StolenRoot, 10*time.Minute) + "`"

// gaps counts the revoked certificates that are on no CRL for lack of room.
type gaps map[gapKey]gap

// gapKey is an identity under one revocation.
type gapKey struct {
	revocation int
	identity   string // empty if only another replica knows it
}

// gap is a number of certificates that are on no CRL.
type gap struct {
	count int
	until time.Time // the latest expiry
}

func (g gap) plus(o gap) gap { return gap{g.count + o.count, clock.Later(g.until, o.until)} }

// open reports whether a verifier may still accept one of the certificates.
func (g gap) open(now time.Time) bool { return !now.After(g.until.Add(expiryGrace)) }

// add counts certificates, and returns the map, which it creates if necessary.
func (g gaps) add(all []Certificate) gaps {
	if g == nil && len(all) > 0 {
		g = gaps{}
	}
	for i := range all {
		c := &all[i]
		h := gapKey{c.Revocation, c.SPIFFEID}
		g[h] = g[h].plus(gap{1, c.NotAfter})
	}
	return g
}

// count returns an upper bound on the certificates that a verifier may still accept.
func (g gaps) count(now time.Time) (n int) {
	for _, x := range g {
		if x.open(now) {
			n += x.count
		}
	}
	return n
}

// describeGaps describes, by revocation, the certificates that are on no CRL.
func describeGaps(all []gaps, p *Predicates, now time.Time) (out []string) {
	byIdentity := gaps{}
	byRevocation := map[int]gap{}
	largest := map[int]gapKey{} // by revocation, the identity that has more than half of its gap
	for _, g := range all {
		for h, x := range g {
			if x.open(now) {
				byIdentity[h] = byIdentity[h].plus(x)
				byRevocation[h.revocation] = byRevocation[h.revocation].plus(x)
			}
		}
	}
	for h, x := range byIdentity {
		if h.identity != "" && 2*x.count > byRevocation[h.revocation].count {
			largest[h.revocation] = h
		}
	}
	order := slices.SortedFunc(maps.Keys(byRevocation), func(a, b int) int {
		return cmp.Or(cmp.Compare(byRevocation[b].count, byRevocation[a].count), cmp.Compare(a, b))
	})
	for _, i := range order[:min(len(order), maxGapLines)] {
		r := &p.All[i]
		g := byRevocation[i]
		mostly := ""
		if h, ok := largest[i]; ok && r.SPIFFEID == "" {
			mostly = fmt.Sprintf(" Most belong to one identity, which `chancery revoke %s` blocks.", h.identity)
		}
		out = append(out, fmt.Sprintf(
			"the CRLs have no room for %s of revocation %s (%s).%s Peers that check only CRLs accept them until "+
				"they expire, by %s. %s", text.Count(g.count, "certificate"), r.ID, r.Predicate.String(),
			mostly, text.Time(g.until), replaceRoot))
	}
	if more := len(order) - maxGapLines; more > 0 {
		out = append(out, "the CRLs also lack certificates of "+text.Count(more, "more revocation"))
	}
	return out
}
