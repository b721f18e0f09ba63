package ca

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// constrainedIssuer returns an issuer that is its own root.
func constrainedIssuer(t *testing.T, kt KeyType, root x509.Certificate) *Issuer {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	base, _, _ := newIssuer(t, CreateConfig{})
	key, err := GenerateKey(kt)
	check(err)
	root.Subject = pkix.Name{CommonName: "root"}
	root.IsCA = true
	root.BasicConstraintsValid = true
	root.KeyUsage = x509.KeyUsageCertSign | x509.KeyUsageCRLSign
	root.NotBefore = time.Now().Add(-time.Hour)
	root.NotAfter = time.Now().Add(48 * time.Hour)
	der, err := x509.CreateCertificate(rand.Reader, &root, &root, key.Public(), key)
	check(err)
	chain, err := x509.ParseCertificates(der)
	check(err)
	bundle, err := trust.NewBundle(base.domain, 1, chain)
	check(err)
	i, err := NewIssuer(IssuerConfig{
		Domain: base.domain, Key: key, Chain: chain, Bundle: bundle, LogID: MinLogID, Log: base.log,
	})
	check(err)
	return i
}

// pssIssuer returns an issuer whose certificate is signed with RSA-PSS.
func pssIssuer(t *testing.T) *Issuer {
	base, _, _ := newIssuer(t, CreateConfig{})
	root := pkitest.New(t, "root", nil, func(s *pkitest.Spec) { s.Key = pkitest.Must(GenerateKey(RSA)) })
	issuer := pkitest.New(t, "issuer", root, func(s *pkitest.Spec) { s.SignatureAlgorithm = x509.SHA256WithRSAPSS })
	return pkitest.Must(NewIssuer(IssuerConfig{
		Domain: base.domain, Key: issuer.Key, Chain: []*x509.Certificate{issuer.Cert}, LogID: MinLogID, Log: base.log,
		Bundle: pkitest.Must(trust.NewBundle(base.domain, 1, []*x509.Certificate{root.Cert})),
	}))
}

func TestLinkerdProfile(t *testing.T) {
	const suffix = ".serviceaccount.identity.linkerd.cluster.local"
	workload := profile(t, ProfileConfig{})
	p, err := workload.ForLinkerd("web.foo" + suffix)
	if err != nil {
		t.Fatal(err)
	}
	for want, i := range map[string]*Issuer{
		"URI name constraints": constrainedIssuer(t, P256,
			x509.Certificate{PermittedURIDomains: []string{"cluster.local"}}),
		"cannot certify": constrainedIssuer(t, P256, x509.Certificate{PermittedDNSDomains: []string{"example"}}),
		"ML-DSA":         constrainedIssuer(t, MLDSA65, x509.Certificate{}),
	} {
		if err := i.SelfCheck(p); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	// Verifiers ignore a root's own signature.
	pssRoot := constrainedIssuer(t, RSA, x509.Certificate{SignatureAlgorithm: x509.SHA256WithRSAPSS})
	if err := pssRoot.SelfCheck(p); err != nil {
		t.Error(err)
	}
	if err := pssIssuer(t).SelfCheck(p); err == nil || !strings.Contains(err.Error(), "rejects RSA-PSS signatures") {
		t.Errorf("an issuer signed with RSA-PSS: %v", err)
	}
	i := constrainedIssuer(t, P256, x509.Certificate{ExcludedDNSDomains: []string{"bar" + suffix}})
	if err := i.SelfCheck(p); err != nil {
		t.Error(err)
	}
	for _, c := range []struct {
		profile *Profile
		name    string
		want    error
	}{
		{p, "web.foo" + suffix, nil}, {p, "web.bar" + suffix, ErrName}, {p, "", ErrName},
		{workload, "web.foo" + suffix, ErrName},
	} {
		r := Request{ID: id(t, "spiffe://cluster.local/ns/a/sa/b"), PublicKey: publicKey(t, P256), DNSIdentity: c.name}
		if _, err := issue(t, i, c.profile, r); !errors.Is(err, c.want) {
			t.Errorf("%q: got %v, want %v", c.name, err, c.want)
		}
	}
	if _, err := profile(t, ProfileConfig{KeyTypes: []string{"rsa"}}).ForLinkerd("a"); err == nil {
		t.Error("a profile without p256 is accepted")
	}
}
