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

func TestRootCRLsAreKeptApartFromThoseOfProxies(t *testing.T) {
	old := pkitest.New(t, "old", nil)
	next := pkitest.New(t, "next", nil)
	now := time.Now()
	issuer := pkitest.New(t, "issuer", next)
	sign := func(ca *pkitest.CA, number int64) []byte {
		list := &x509.RevocationList{Number: big.NewInt(number), NextUpdate: now.Add(time.Hour)}
		return pkitest.Must(x509.CreateRevocationList(rand.Reader, list, ca.Cert, ca.Key))
	}
	domain := pkitest.Must(trust.ParseDomain("example.org"))
	both := pkitest.Must(trust.NewBundle(domain, 1, []*x509.Certificate{old.Cert, next.Cert}))
	plain := pkitest.Must(trust.NewCRLs(both, [][]byte{sign(issuer, 1)}, []*x509.Certificate{issuer.Cert}, now))
	var last *trust.CRLs
	step := func(when string, b *trust.Bundle, offered [][]byte, want ...[]byte) {
		t.Helper()
		last = pkitest.Must(plain.WithRootCRLs(b, offered, last, now))
		got := slices.SortedFunc(slices.Values(last.RootCRLs()), bytes.Compare)
		if slices.SortFunc(want, bytes.Compare); !slices.EqualFunc(got, want, bytes.Equal) || last.Equal(plain) {
			t.Errorf("%s: got other CRLs of roots", when)
		}
		if last.Sum() != plain.Sum() || !bytes.Equal(last.PEM(), plain.PEM()) || len(last.DER()) != 1 {
			t.Errorf("%s: the CRLs for proxies changed", when)
		}
	}
	old2 := sign(old, 2)
	next2 := sign(next, 2)
	next3 := sign(next, 3)
	step("at first", both, [][]byte{old2, next2}, old2, next2)
	step("from other replicas", both, [][]byte{sign(old, 1), sign(next, 2)}, old2, next2)
	step("without the old root's key", both, [][]byte{next3}, old2, next3)
	step("after the rotation", pkitest.Must(trust.NewBundle(domain, 2, []*x509.Certificate{next.Cert})), nil, next3)
	for _, der := range [][]byte{sign(issuer, 4), sign(pkitest.New(t, "next", nil), 4), []byte("x")} {
		if _, err := plain.WithRootCRLs(both, [][]byte{der}, last, now); err == nil {
			t.Error("accepted a CRL that no root signed")
		}
	}
}
