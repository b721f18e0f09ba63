package backup

import (
	"crypto/rand"
	"crypto/x509"
	"math/big"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func numberedCRL(t *testing.T, number int64) []document.IssuerCRL {
	issuer := pkitest.New(t, "issuer", nil)
	list := &x509.RevocationList{Number: big.NewInt(number), NextUpdate: time.Now().Add(time.Hour)}
	der := pkitest.Must(x509.CreateRevocationList(rand.Reader, list, issuer.Cert, issuer.Key))
	return []document.IssuerCRL{{Issuer: "1", CRL: der}}
}

func TestARestoreKeepsTheNewestCRLsOfAForgottenCluster(t *testing.T) {
	with := func(number int64) *document.Document {
		west := document.DownstreamServer{Cluster: "west", Forgotten: time.Now(), CRLs: numberedCRL(t, number)}
		return &document.Document{
			Domains: map[string]*document.DomainState{"a.example": {Downstream: []document.DownstreamServer{west}}},
		}
	}
	crlOf := func(d *document.Document) []byte { return d.Domains["a.example"].Downstream[0].CRLs[0].CRL }
	backup := with(1)
	replaced := with(2)
	keepAll(backup, replaced, Later)
	keepAll(backup, with(1), Forked)
	if !slices.Equal(crlOf(backup), crlOf(replaced)) {
		t.Error("the restored state has the older CRL")
	}
}

func TestARestoreKeepsTheNewestCRLsOfTheSameFleet(t *testing.T) {
	with := func(pin string, number int64) *document.Document {
		parent := &document.Parent{Pin: pin, CRLs: numberedCRL(t, number)}
		return &document.Document{Domains: map[string]*document.DomainState{"a.example": {Parent: parent}}}
	}
	crlOf := func(d *document.Document) []byte { return d.Domains["a.example"].Parent.CRLs[0].CRL }
	backup := with("fleet", 1)
	replaced := with("fleet", 3)
	keepAll(backup, replaced, Later)
	keepAll(backup, with("fleet", 2), Later)
	keepAll(backup, with("another fleet", 4), Later)
	if !slices.Equal(crlOf(backup), crlOf(replaced)) {
		t.Error("the restored state lacks the newest CRL of its own fleet")
	}
}
