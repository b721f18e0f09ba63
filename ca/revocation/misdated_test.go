package revocation

import (
	"crypto/x509"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/clock/clocktest"
)

func TestFutureDatedCertificatesAreRevokedOrReported(t *testing.T) {
	w := start(t, true)
	ahead := clocktest.New(t)
	ahead.Set(20 * time.Minute)
	issue := func(node string, n int) (all []*x509.Certificate) {
		ahead.Do(func() {
			for range n {
				all = append(all, w.issue("spiffe://cluster.local/ns/shop/sa/web", node))
			}
		})
		return all
	}
	atLimit := issue("a", 100)
	pastLimit := issue("b", 101)

	if r := w.revoke(document.Predicate{Cluster: "east", Node: "a"}); r.Count != 100 || len(r.Unseen) > 0 {
		t.Errorf("at the limit, %d are revoked, and not searched are %q", r.Count, r.Unseen)
	}
	w.expect("at the limit", atLimit, pastLimit)

	r := w.revoke(document.Predicate{Cluster: "east", Node: "b"})
	if !strings.Contains(strings.Join(r.Unseen, " "), "correct the clock") {
		t.Errorf("past the limit, %d are revoked, and not searched are %q", r.Count, r.Unseen)
	}
	w.expect("past the limit, by their order", slices.Concat(atLimit, pastLimit), nil)
}

func TestANodesCutoffStaysOutOfTheFutureIfSerialsCoverTheRest(t *testing.T) {
	const id = "spiffe://cluster.local/ns/shop/sa/web"
	for later, backdated := range map[int]bool{2: true, 101: false} {
		w := start(t, true)
		w.authority.UseClock(clock.NewMonitor())
		revoked := []*x509.Certificate{w.issue(id, "a")}
		ahead := clocktest.New(t)
		ahead.Set(20 * time.Minute)
		ahead.Do(func() {
			for range later {
				revoked = append(revoked, w.issue(id, "a"))
			}
			if r := w.revoke(document.Predicate{Cluster: "east", Node: "a"}); r.Count != uint64(len(revoked)) {
				t.Errorf("%d of %d are revoked", r.Count, len(revoked))
			}
		})
		cutoff := w.authority.Document().Revocations(td)
		if inFuture := clock.Future(cutoff[len(cutoff)-1].Cutoff(), time.Now()); inFuture == backdated {
			t.Errorf("with %d later certificates, the cutoff is in the future: %t", later, inFuture)
		}
		w.refresh()
		fresh := w.issue(id, "a")
		must(0, w.issuance.Sequence())
		w.refresh()
		w.expect("after the correction", revoked, []*x509.Certificate{fresh})
	}
}
