package trust_test

import (
	"bytes"
	"crypto/rand"
	"crypto/x509"
	"math/big"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestCRLsForFiles(t *testing.T) {
	root := pkitest.New(t, "root", nil)
	now := time.Now()
	a := pkitest.New(t, "a", root)
	b := pkitest.New(t, "b", root)
	bundle := pkitest.Must(trust.NewBundle(pkitest.Must(trust.ParseDomain("td")), 1, []*x509.Certificate{root.Cert}))
	sign := func(ca *pkitest.CA, number int64) []byte {
		list := &x509.RevocationList{Number: big.NewInt(number), NextUpdate: now.Add(time.Hour)}
		return pkitest.Must(x509.CreateRevocationList(rand.Reader, list, ca.Cert, ca.Key))
	}
	set := func(ders ...[]byte) *trust.CRLs {
		return pkitest.Must(trust.NewCRLs(bundle, ders, []*x509.Certificate{a.Cert, b.Cert}, now))
	}
	a2 := sign(a, 2)
	b1 := sign(b, 1)
	last := set(a2)
	stale := set(sign(a, 1), b1)
	if !stale.NoOlderThan(last, now).Equal(set(a2, b1)) || !set(sign(a, 2)).NoOlderThan(last, now).Equal(last) {
		t.Error("another replica's CRL replaced a newer or equal one")
	}
	if !stale.NoOlderThan(last, now.Add(2*time.Hour)).Equal(stale) || !last.NoOlderThan(stale, now).Equal(last) {
		t.Error("kept an expired or older CRL, or that of an issuer that left")
	}
	followed := pkitest.Must(bundle.WithFollowed([]*x509.Certificate{pkitest.New(t, "spire", nil).Cert}))
	served := followed.WithFileCRLs(last).WithCRLs(nil).WithGeneration(2).ForPeers()
	if served.CRLs() != nil || !slices.EqualFunc(served.FileCRLs().DER(), [][]byte{a2}, bytes.Equal) {
		t.Error("the CRLs for files were lost, or reach proxies")
	}
}
