package client

import (
	"crypto/x509"
	"math/big"
	"net/url"
	"testing"
	"time"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestFollowedRootsVerifyWorkloadsButNoServer(t *testing.T) {
	domain := pkitest.Must(trust.ParseDomain("example.org"))
	ours := pkitest.New(t, "ours", nil)
	spire := pkitest.New(t, "spire", nil)
	own := pkitest.Must(trust.NewBundle(domain, 1, []*x509.Certificate{ours.Cert}))
	sent := pkitest.Must(own.WithFollowed([]*x509.Certificate{spire.Cert, ours.Cert}))
	b := pkitest.Must(ParseBundle(domain, csr.EncodeRoots(sent)))
	if !b.SameRoots(sent) || b.SameRoots(own) || len(b.Followed()) != 1 {
		t.Fatalf("%d roots are followed", len(b.Followed()))
	}
	for _, by := range []*pkitest.CA{ours, spire} {
		template := &x509.Certificate{
			SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour),
			URIs: []*url.URL{trust.SystemID(domain, "server").URL()},
		}
		chain := []*x509.Certificate{pkitest.Sign(template, by.Cert, by.Key.Public(), by.Key)}
		if _, _, err := trust.Verify(chain, trust.Only(b.ForPeers()), time.Now()); err != nil {
			t.Errorf("as a peer under %s: %v", by.Cert.Subject, err)
		}
		if err := VerifyServer(chain, pkitest.Must(JoinRoots(domain, b, nil))); (err == nil) != (by == ours) {
			t.Errorf("as a server under %s: %v", by.Cert.Subject, err)
		}
	}
}
