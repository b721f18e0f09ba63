package signer

import (
	"testing"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestCertificatesGetTheDerivedNameOnlyIfItIsOn(t *testing.T) {
	id := pkitest.Must(trust.ParseID("spiffe://example.org/ns/shop/sa/web"))
	made := catest.NewSigner(t, id.Domain())
	issuer := made.NewIssuer(1)
	request := issueRequest{key: pkitest.Must(ca.GenerateKey(ca.P256)).Public()}
	for on, want := range map[bool]string{false: "", true: "CN=spiffe:ns:shop:sa:web"} {
		s := NewSigner(SignerConfig{Env: Env{Profile: made.Profile, DerivesNames: func() bool { return on }}})
		if got := pkitest.Must(s.template(request, id).fit(issuer)).Certificate().Subject.String(); got != want {
			t.Errorf("got the subject %q, want %q", got, want)
		}
	}
}
