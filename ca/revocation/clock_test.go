package revocation

import (
	"crypto/x509"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// TestClockThatIsAhead checks that a replica does not publish CRLs dated by another replica whose clock is a year
// ahead, since verifiers would reject them and thus every certificate. It takes a new CRL number instead, but at most
// once per correctEvery.
func TestClockThatIsAhead(t *testing.T) {
	f := newFleet(t, "a", "b")
	a := f.replicas["a"]
	b := f.replicas["b"]
	b.manager.numbers.gather = 0
	cert := b.issue("spiffe://cluster.local/ns/prod/sa/web", "")
	if _, err := b.revoke(document.Predicate{Serial: serials(cert)[0]}); err != nil {
		t.Fatal(err)
	}
	ahead := func() {
		a.authority.Refresh(t.Context())
		doc := a.authority.Document()
		at := time.Now().Add(365 * 24 * time.Hour).UTC().Truncate(time.Second)
		c := document.CRL{Time: at, Until: at.Add(crlLifetime), Content: emptyAt(at)}
		if err := a.authority.CRLs.TakeNumber(t.Context(), doc, c); err != nil {
			t.Fatal(err)
		}
		b.authority.Refresh(t.Context())
	}
	good := func() uint64 {
		t.Helper()
		var number uint64
		for _, der := range b.last.Load().CRLs {
			crl, err := x509.ParseRevocationList(der)
			if err != nil {
				t.Fatal(err)
			}
			if crl.ThisUpdate.After(time.Now()) || len(crl.RevokedCertificateEntries) != 1 {
				t.Fatalf("a CRL of %s with %d entries is published", crl.ThisUpdate, len(crl.RevokedCertificateEntries))
			}
			number = crl.Number.Uint64()
		}
		return number
	}
	before := good()
	ahead()
	if err := b.manager.Refresh(t.Context()); err != nil {
		t.Fatal(err)
	}
	if n := good(); n != before+2 {
		t.Errorf("number %d follows %d, and one that was taken with a wrong clock", n, before)
	}
	ahead()
	version := b.authority.Document().Version
	if err := b.manager.Refresh(t.Context()); err == nil || !strings.Contains(err.Error(), "clock") {
		t.Errorf("a clock that is wrong again: %v", err)
	}
	if good(); b.authority.Document().Version != version {
		t.Error("it takes a number each time that the other one does")
	}
	b.manager.numbers.corrected = time.Now().Add(-correctEvery - time.Second)
	if err := b.manager.Refresh(t.Context()); err != nil {
		t.Error(err)
	}
	if n := good(); n != before+4 {
		t.Errorf("number %d follows %d", n, before+3)
	}
}

// emptyAt returns the content hash of CRLs dated at that list no certificates.
func emptyAt(at time.Time) string {
	return newListing(document.CRL{Time: at}, nil, new(loadedDocument), crlLimits{}).sum
}
