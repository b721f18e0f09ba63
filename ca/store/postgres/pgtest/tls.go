package pgtest

import (
	"crypto/x509"
	"testing"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// certificate returns a new CA, and a server certificate for localhost from that CA with its key, all in PEM.
func certificate(t testing.TB) (ca, cert, key string) {
	t.Helper()
	root := pkitest.New(t, "database CA", nil)
	leaf := pkitest.New(t, "database", root, func(s *pkitest.Spec) {
		s.IsCA = false
		s.KeyUsage = x509.KeyUsageDigitalSignature
		s.DNSNames = []string{"localhost"}
		s.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
	})
	return pkitest.PEM(root), pkitest.PEM(leaf), pkitest.KeyPEM(leaf.Key)
}
