package revocation

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

func TestShorterCRLsKeepSmallRevocationsWhole(t *testing.T) {
	const small = 1500
	a := smallFleet(t, 2000, 3000, "a").replicas["a"]
	few := a.seedFor(web, 2, time.Hour)
	a.seedFor(flooder, 1800, day)
	a.mustRevoke(document.Predicate{SPIFFEID: web})
	if l := a.last.Load(); len(l.ShorterCRLs[0])+len(l.ShorterCRLs[1]) > 0 {
		t.Error("two entries have a shorter version")
	}
	a.mustRevoke(document.Predicate{SPIFFEID: flooder})
	for step, want := range []int{small, tinyEntries} {
		if listed := serialsOn(a.last.Load().ShorterCRLs[step]); len(listed) != want || lacking(listed, few) > 0 {
			t.Errorf("got %d entries, want %d; %d early ones lack", len(listed), want, lacking(listed, few))
		}
	}

	// Files still get this issuer's CRLs while another issuer has none.
	m := a.manager
	m.mu.Lock()
	defer m.mu.Unlock()
	partial := &Lists{Bundle: a.last.Load().Bundle}
	m.publish(partial, nil, []string{"another issuer cannot sign CRLs"})
	if len(partial.PartialCRLs) == 0 || len(serialsOn(partial.ShorterCRLs[1])) != tinyEntries {
		t.Error("the partial CRLs have no shorter version")
	}
}
