package trust

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestFullCRLs(t *testing.T) {
	ca := newCRLCA(t, "issuer", signsBoth)
	short := ca.crls(t, ca.issuer.crl(t, nil))
	full := ca.issuer.crl(t, revoking(2))
	with := func(ders ...[]byte) (*CRLs, error) {
		return short.WithFull(ca.root.bundle(t, "td"), ders, []*x509.Certificate{ca.issuer.cert}, time.Now())
	}
	both, err := with(full)
	if err != nil {
		t.Fatal(err)
	}
	leaf, _ := ca.issuer.leaf(t, "spiffe://td/a", nil)
	if err := both.Check(leaf); err == nil || !strings.Contains(err.Error(), "2026-11-30T09:00:00Z (keyCompromise)") {
		t.Errorf("a certificate on the full CRL: %v", err)
	}
	block, _ := pem.Decode(both.PEM())
	if short.Check(leaf) != nil || !bytes.Equal(block.Bytes, full) || !both.Are(short.DER()) {
		t.Error("PEM should have the full CRL, and DER and the original set the short one")
	}
	if both.Equal(short) || both.Says(short) || !both.FullAre([][]byte{full}) ||
		both.FullAre(nil) || !short.FullAre(nil) {
		t.Error("the full CRL makes no difference")
	}
	changed := bytes.Replace(full, []byte("261130090000Z"), []byte("261130090001Z"), 1)
	for want, ders := range map[string][][]byte{
		"verification failure": {changed},
		"not among":            {newCRLCA(t, "issuer", signsBoth).issuer.crl(t, revoking(2))},
		"issuer and number":    {ca.issuer.crl(t, numbered(4))},
		"at most one":          {full, full},
		"16777216 bytes":       {make([]byte, MaxFullCRLBytes+1)},
		"malformed CRL":        {append(slices.Clone(full), 0)},
		"other than a reason": {ca.issuer.crl(t, func(l *x509.RevocationList) {
			l.RevokedCertificateEntries = []x509.RevocationListEntry{{
				SerialNumber: big.NewInt(1), RevocationTime: time.Now(),
				ExtraExtensions: []pkix.Extension{{Id: []int{2, 5, 29, 29}, Critical: true, Value: []byte{0x30, 0}}},
			}}
		})},
	} {
		if _, err := with(ders...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// If parseLargeCRL and crypto/x509 both accept a CRL, they must agree on its contents.
func FuzzParseLargeCRL(f *testing.F) {
	ca := newCRLCA(f, "issuer", signsBoth)
	f.Add(ca.issuer.crl(f, revoking(2)))
	f.Add(ca.issuer.crl(f, nil))
	f.Fuzz(func(t *testing.T, der []byte) {
		list, revoked, err := parseLargeCRL(der)
		if err != nil {
			return
		}
		want, err := x509.ParseRevocationList(der)
		if err != nil {
			return // left to the signature check
		}
		if !bytes.Equal(list.RawTBSRevocationList, want.RawTBSRevocationList) ||
			!slices.Equal(revoked, compact(want).revoked) {
			t.Errorf("got %v, want %v", revoked, compact(want).revoked)
		}
	})
}
