package trust

import (
	"crypto/x509"
	"testing"
	"time"
)

// The test withholds an issuer's certificate, so its CRL passes only if it is not verified again.
func TestNextCRLsVerifiesOnlyWhatIsNew(t *testing.T) {
	ca := newCRLCA(t, "issuer", signsBoth)
	other := ca.root.issuer(t, "other", signsBoth)
	same := ca.issuer.crl(t, revoking(2))
	added := other.crl(t, nil)
	b := ca.root.bundle(t, "td")
	have := ca.crls(t, same)
	want, err := NewCRLs(b, [][]byte{same, added}, []*x509.Certificate{ca.issuer.cert, other.cert}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	leaf, _ := ca.issuer.leaf(t, "spiffe://td/ns/a/sa/b", nil) // serial 2
	for name, c := range map[string]struct {
		last *Bundle
		ders [][]byte
		ok   bool
	}{
		"known from proxies": {b.WithCRLs(have), [][]byte{same, added}, true},
		"known from files":   {b.WithFileCRLs(have), [][]byte{added, same}, true},
		"no last bundle":     {nil, [][]byte{same, added}, false},
		"no last CRLs":       {b, [][]byte{same, added}, false},
		"other roots":        {newTestCA(t, "old").bundle(t, "td").WithCRLs(have), [][]byte{same, added}, false},
		"changed":            {b.WithCRLs(have), [][]byte{ca.issuer.crl(t, numbered(6)), added}, false},
		"repeated":           {b.WithCRLs(have), [][]byte{same, same}, false},
	} {
		got, err := NextCRLs(b, c.last, c.ders, []*x509.Certificate{other.cert}, time.Now())
		if (err == nil) != c.ok {
			t.Errorf("%s: %v; want success: %t", name, err, c.ok)
		} else if c.ok && (!got.Equal(want) || got.Check(leaf) == nil) {
			t.Errorf("%s: the set differs from one that was verified in full", name)
		}
	}
}

// The test withholds an intermediate, so a new CRL passes only if its issuer's chain is not verified again.
func TestNextCRLsVerifiesAnIssuerOnce(t *testing.T) {
	ca := newCRLCA(t, "intermediate", signsBoth)
	issuer := ca.issuer.issuer(t, "issuer", signsBoth)
	stranger := newCRLCA(t, "issuer", signsBoth).issuer
	b := ca.root.bundle(t, "td")
	have, err := NewCRLs(b, [][]byte{issuer.crl(t, nil)}, []*x509.Certificate{issuer.cert, ca.issuer.cert}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		last   *Bundle
		signer *testCA
		ok     bool
	}{
		"known issuer":         {b.WithCRLs(have), issuer, true},
		"another of that name": {b.WithCRLs(have), stranger, false},
		"a forged signature":   {b.WithCRLs(have), &testCA{stranger.key, issuer.cert}, false},
		"other roots":          {newTestCA(t, "old").bundle(t, "td").WithCRLs(have), issuer, false},
	} {
		_, err := NextCRLs(b, c.last, [][]byte{c.signer.crl(t, numbered(6))}, []*x509.Certificate{c.signer.cert}, time.Now())
		if (err == nil) != c.ok {
			t.Errorf("%s: %v; want success: %t", name, err, c.ok)
		}
	}
}
