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

func TestARestoreKeepsTheNewestCRLsOfAForgottenCluster(t *testing.T) {
	issuer := pkitest.New(t, "issuer", nil)
	with := func(number int64) *document.Document {
		list := &x509.RevocationList{Number: big.NewInt(number), NextUpdate: time.Now().Add(time.Hour)}
		der := pkitest.Must(x509.CreateRevocationList(rand.Reader, list, issuer.Cert, issuer.Key))
		west := document.DownstreamServer{
			Cluster: "west", Forgotten: time.Now(), CRLs: []document.IssuerCRL{{Issuer: "1", CRL: der}},
		}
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
