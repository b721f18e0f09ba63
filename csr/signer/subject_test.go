package signer

import (
	"crypto/x509"
	"path/filepath"
	"testing"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestCertificatesGetTheDerivedNameOnlyIfItIsOn(t *testing.T) {
	log := pkitest.Must(audit.Open(filepath.Join(t.TempDir(), "audit")))
	defer log.Close()
	id := pkitest.Must(trust.ParseID("spiffe://example.org/ns/shop/sa/web"))
	made := pkitest.Must(ca.Create(t.Context(), ca.CreateConfig{Domain: id.Domain(), LogID: ca.MinLogID, Log: log}))
	issuer := pkitest.Must(ca.NewIssuer(ca.IssuerConfig{
		Domain: id.Domain(), Key: made.IssuerKey, Chain: []*x509.Certificate{made.Issuer}, LogID: ca.MinLogID, Log: log,
		Bundle: pkitest.Must(trust.NewBundle(id.Domain(), 1, []*x509.Certificate{made.Root})),
	}))
	profile := pkitest.Must(ca.NewProfile("workload", ca.ProfileConfig{}))
	request := issueRequest{key: pkitest.Must(ca.GenerateKey(ca.P256)).Public()}
	for on, want := range map[bool]string{false: "", true: "CN=spiffe:ns:shop:sa:web"} {
		s := NewSigner(SignerConfig{Env: Env{Profile: profile, DerivesNames: func() bool { return on }}})
		if got := pkitest.Must(s.template(request, id).fit(issuer)).Certificate().Subject.String(); got != want {
			t.Errorf("got the subject %q, want %q", got, want)
		}
	}
}
