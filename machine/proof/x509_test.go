package proof

import (
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

var binding = Binding{BundleKey: []byte("ca"), MachineKey: []byte("machine")}

// prove issues a host certificate, and proves it from one file with CRLF line ends and the issuer first.
func prove(t *testing.T, issuer *pkitest.CA, key crypto.Signer, edit func(*x509.Certificate)) Possession {
	c := &x509.Certificate{
		SerialNumber: big.NewInt(77), Subject: pkix.Name{CommonName: "DB-1", OrganizationalUnit: []string{"db"}},
		DNSNames: []string{"db-1.corp.example", "db-1"}, KeyUsage: x509.KeyUsageDigitalSignature,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
	}
	if edit != nil {
		edit(c)
	}
	der := pkitest.Must(x509.CreateCertificate(rand.Reader, c, issuer.Cert, key.Public(), issuer.Key))
	text := pkitest.PEM(issuer) + pkitest.KeyPEM(key) +
		string(trust.EncodeCertificates(pkitest.Must(x509.ParseCertificate(der))))
	file := tokentest.File(t, []byte(strings.ReplaceAll(text, "\n", "\r\n")))
	return pkitest.Must(Prove(file, file, binding, time.Now()))
}

func TestX509(t *testing.T) {
	root := pkitest.New(t, "root", nil)
	issuer := pkitest.New(t, "hosts", root)
	key := tokentest.Keys()["p256"]
	x := pkitest.Must(NewX509(X509Config{
		Roots: tokentest.File(t, []byte(pkitest.PEM(root))), Claims: map[string]Patterns{"subject.ou": {"db"}},
		ID: "/host/{dns|first}", Name: "{subject.cn|lower}",
	}))
	for _, kind := range []string{"rsa", "p256", "p384", "ed"} {
		got, err := x.Verify(prove(t, issuer, tokentest.Keys()[kind], nil), binding, time.Now())
		if err != nil || got.Path != "/host/db-1.corp.example" || got.Name != "db-1" || got.Subject != "CN=DB-1,OU=db" {
			t.Errorf("%s: got %+v, %v", kind, got, err)
		}
	}
	good := prove(t, issuer, key, nil)
	with := func(edit func(*x509.Certificate)) Possession { return prove(t, issuer, key, edit) }
	refused := func(p Possession, b Binding, after time.Duration, reason string) {
		t.Helper()
		_, err := x.Verify(p, b, time.Now().Add(after))
		tokentest.WantDenial(t, err, codes.Unauthenticated, reason)
	}
	refused(good, Binding{binding.BundleKey, []byte("other")}, 0, ReasonPossession)
	refused(good, Binding{[]byte("other"), binding.MachineKey}, 0, ReasonPossession)
	refused(good, binding, possessionWindow, ReasonPossession)
	refused(Possession{good.Chain, good.Time.Add(time.Second), good.Signature}, binding, 0, ReasonPossession)
	refused(good, binding, 2*time.Hour, ReasonCertificateExpired)
	refused(Possession{}, binding, 0, ReasonCertificate)
	refused(Possession{Chain: [][]byte{{1}}}, binding, 0, ReasonCertificate)
	refused(prove(t, pkitest.New(t, "hosts", nil), key, nil), binding, 0, ReasonCertificate)
	refused(with(func(c *x509.Certificate) {
		c.IsCA = true
		c.BasicConstraintsValid = true
	}),
		binding, 0, ReasonCertificate)
	refused(with(func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageCodeSigning} }),
		binding, 0, ReasonCertificate)
	refused(with(func(c *x509.Certificate) { c.Subject.OrganizationalUnit = []string{"web"} }),
		binding, 0, ReasonClaim)
}

func TestX509CRLs(t *testing.T) {
	root := pkitest.New(t, "root", nil)
	issuer := pkitest.New(t, "hosts", root)
	crl := func(by *pkitest.CA, left time.Duration, serial *big.Int) []byte {
		der := pkitest.Must(x509.CreateRevocationList(rand.Reader, &x509.RevocationList{
			Number: big.NewInt(1), ThisUpdate: time.Now().Add(-time.Hour), NextUpdate: time.Now().Add(left),
			RevokedCertificateEntries: []x509.RevocationListEntry{{SerialNumber: serial, RevocationTime: time.Now()}},
		}, by.Cert, by.Key))
		return pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: der})
	}
	verify := func(crls []byte) error {
		roots := tokentest.File(t, []byte(pkitest.PEM(root)))
		x := pkitest.Must(NewX509(X509Config{Roots: roots, CRLs: tokentest.File(t, crls)}))
		_, err := x.Verify(prove(t, issuer, tokentest.Keys()["p256"], nil), binding, time.Now())
		return err
	}
	other := big.NewInt(1)
	if err := verify(crl(issuer, time.Hour, other)); err != nil {
		t.Error(err)
	}
	for _, revoked := range [][]byte{
		crl(issuer, time.Hour, big.NewInt(77)),
		append(crl(issuer, time.Hour, other), crl(root, time.Hour, issuer.Cert.SerialNumber)...),
	} {
		tokentest.WantDenial(t, verify(revoked), codes.Unauthenticated, ReasonCertificateRevoked)
	}
	for _, unusable := range [][]byte{
		crl(issuer, -time.Minute, other), crl(pkitest.New(t, "hosts", nil), time.Hour, other),
	} {
		tokentest.WantDenial(t, verify(unusable), codes.Unavailable, csr.ReasonNotReady)
	}
}

func TestUnknownCertificateAttribute(t *testing.T) {
	_, err := NewX509(X509Config{Roots: "roots.pem", ID: "/host/{cn}"})
	if err == nil || !strings.Contains(err.Error(), "subject.cn") {
		t.Errorf("got %v", err)
	}
}
