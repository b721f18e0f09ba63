package trust

import (
	"bytes"
	"crypto/x509"
	"testing"
	"time"
)

func TestShorterCRLs(t *testing.T) {
	ca := newCRLCA(t, "issuer", signsBoth)
	whole := ca.crls(t, ca.issuer.crl(t, revoking(2)))
	with := func(der []byte) (*CRLs, error) {
		issuers := []*x509.Certificate{ca.issuer.cert}
		return whole.WithShorter(ca.root.bundle(t, "td"), 2, [][]byte{der}, issuers, time.Now())
	}
	empty := ca.issuer.crl(t, nil)
	both, err := with(empty)
	if err != nil {
		t.Fatal(err)
	}
	if ders, omitted := both.Shorter(2); omitted != 2 || !bytes.Equal(ders[0], empty) {
		t.Errorf("the shortest version omits %d", omitted)
	}
	if ders, omitted := both.Shorter(1); omitted != 0 || !whole.Are(ders) {
		t.Error("a step without a version should have the whole CRL")
	}
	leaf, _ := ca.issuer.leaf(t, "spiffe://td/a", nil)
	_, omitted := whole.Shorter(2)
	if omitted != 0 || both.Check(leaf) == nil || !both.Says(whole) || both.Equal(whole) {
		t.Error("the version should change only Shorter and Equal, and only of the new set")
	}
	if stale, err := with(ca.issuer.crl(t, numbered(4))); err != nil || stale != whole {
		t.Errorf("a version with another number was not ignored: %v", err)
	}
	forged := bytes.Clone(empty)
	forged[len(forged)-1]++
	for _, der := range [][]byte{forged, empty[1:]} {
		if _, err := with(der); err == nil {
			t.Error("a forged or malformed version was accepted")
		}
	}
}
