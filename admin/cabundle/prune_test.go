package cabundle

import (
	"crypto/x509"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/kube/certmanager"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// test/certmanager runs the command against an API server.
func TestPlan(t *testing.T) {
	root := func(name string) *pkitest.CA { return pkitest.New(t, name, nil) }
	current, stolen, retired := root("current"), root("stolen"), root("retired")
	leaked, foreign := root("leaked"), root("foreign")
	p := Pruner{History: History{&adminv1.RootHistory{
		Trusted: []string{pki.ID(current.Cert), pki.ID(leaked.Cert)},
		Stolen:  []string{pki.ID(stolen.Cert), pki.ID(leaked.Cert)}, Retired: []string{pki.ID(retired.Cert)},
	}}}
	under := func(issuer *pkitest.CA, others ...*x509.Certificate) *certmanager.Certificate {
		return &certmanager.Certificate{Namespace: "shop", Name: "hook", SecretName: "tls", Secret: &certmanager.Secret{
			IssuerKeyID: pki.KeyID(issuer.Cert), Roots: append(others, issuer.Cert),
		}}
	}
	pem := pkitest.PEM
	for name, x := range map[string]struct {
		text, want string
		source     *certmanager.Certificate
		says       string
	}{
		"other text":    {"# a\n" + pem(stolen, foreign, stolen) + "end", "# a\n" + pem(foreign) + "end", nil, ""},
		"the last root": {pem(retired, stolen), pem(retired), nil, "it is the last certificate"},
		"still trusted": {pem(leaked, current), pem(leaked, current), nil, "the CA still trusts it"},
		"still needed":  {pem(retired, current), pem(retired, current), under(retired), "renew it first"},
		"even so":       {pem(stolen, current), pem(current), under(stolen), "shop/tls"},
		"returns":       {pem(retired, current), pem(current), under(current, retired.Cert), "shop/tls"},
		"renewed":       {pem(retired, current), pem(current), under(current), ""},
	} {
		b := &certmanager.Bundle{Source: x.source}
		_, b.Roots = without([]byte(x.text), nil)
		got, results := p.plan(b, []byte(x.text))
		says := ""
		for _, r := range results {
			says += r.Kept + r.Secret
		}
		if string(got) != x.want || (says == "") != (x.says == "") || !strings.Contains(says, x.says) {
			t.Errorf("%s: it says %q, and leaves\n%s", name, says, got)
		}
	}
}
