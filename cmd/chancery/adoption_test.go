package main

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"math/big"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// plug writes the files of an adopted CA.
func (s *site) plug(issuer, root *pkitest.CA) {
	s.sh("mkdir -p cacerts")
	for name, content := range pkitest.CACerts([]*pkitest.CA{issuer}, root) {
		s.write("cacerts/"+name, content)
	}
}

func adopting(t *testing.T, issuer, root *pkitest.CA, siblings string) *site {
	t.Parallel()
	s := newSite(t, "")
	s.plug(issuer, root)
	s.sh("printf '%s\n' 'issuer: {cacerts: cacerts}' 'siblings: " + siblings + "' >>server.yaml")
	return s
}

func TestAChainThatStrictVerifiersRejectIsNamedUntilItIsReissued(t *testing.T) {
	root := pkitest.New(t, "root", nil, func(s *pkitest.Spec) {
		isCA := pkitest.Must(asn1.Marshal(struct{ IsCA bool }{true}))
		s.ExtraExtensions = []pkix.Extension{{Id: asn1.ObjectIdentifier{2, 5, 29, 19}, Value: isCA}}
	})
	issuer := pkitest.New(t, "issuer", root)
	s := adopting(t, issuer, root, "[]")
	const flaw = "Python 3.13, reject every SVID under it, because its basicConstraints extension is not critical"
	s.says("authority init", 0, `Warning: certificate "CN=root.*`+flaw)
	s.serve()
	for _, command := range []string{"status", "doctor"} {
		if out := s.says(command+" -o json", 2, flaw); strings.Count(out, `"chain.weak"`) != 1 {
			t.Errorf("%s does not report it once:\n%s", command, out)
		}
	}
	s.plug(issuer, pkitest.New(t, "", nil, pkitest.Renews(root)))
	status := func() string { out, _ := s.try("chancery status -c server.yaml"); return out }
	s.until("the status is clean", func() bool { return strings.Contains(status(), "No problems found") }, status)
}

// Linkerd's guide has cert-manager renew an issuer of 48 hours. Istio's Makefile omits cRLSign.
func TestOnlyInitWarnsOfShortLivedFiles(t *testing.T) {
	root := pkitest.New(t, "root", nil, func(s *pkitest.Spec) { s.KeyUsage = x509.KeyUsageCertSign })
	issuer := pkitest.New(t, "issuer", root, func(s *pkitest.Spec) {
		s.NotBefore = time.Now().Add(-23 * time.Hour)
		s.NotAfter = time.Now().Add(25 * time.Hour)
	})
	s := adopting(t, issuer, root, "[]")
	s.says("authority init", 0, `Warning: certificate "CN=issuer.* expires at .*cacerts are renewed`)
	s.serve()
	s.says("status", 0, "No problems found")
}

func TestAnOrdinaryChainGetsNoWarningButACRLWithoutANumberDoes(t *testing.T) {
	root := pkitest.New(t, "root", nil)
	s := adopting(t, pkitest.New(t, "issuer", root), root, "[{name: root, files: [crl.pem]}]")
	s.says("config check", 0, `skipped  siblings\[0\].files`)
	due := time.Now().Add(time.Hour)
	//lint:ignore SA1019 only this function omits the number
	unnumbered := pkitest.Must(root.Cert.CreateCRL(rand.Reader, root.Key, nil, time.Now(), due))
	s.write("crl.pem", string(pki.EncodeCRLs([][]byte{unnumbered})))
	s.says("config check", 0, `Warning: the server cannot use siblings\[0\].files: CRL 1 in .*: missing CRL number`)

	list := &x509.RevocationList{Number: big.NewInt(1), ThisUpdate: time.Now(), NextUpdate: due}
	numbered := pkitest.Must(x509.CreateRevocationList(rand.Reader, list, root.Cert, root.Key))
	s.write("crl.pem", string(pki.EncodeCRLs([][]byte{numbered})))
	for _, command := range []string{"config check", "authority init"} {
		if out := s.says(command, 0, ""); strings.Contains(out, "Warning") {
			t.Errorf("%s: %s", command, out)
		}
	}
}
