package svidfiles

import (
	"crypto/mldsa"
	"crypto/tls"
	"crypto/x509"
	"os"
	"path/filepath"
	"testing"

	"software.sslmate.com/src/go-pkcs12"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestEveryFormatHoldsMLDSAKeys(t *testing.T) {
	for _, set := range []mldsa.Parameters{mldsa.MLDSA65(), mldsa.MLDSA87()} {
		key := func(s *pkitest.Spec) { s.Key = pkitest.Must(mldsa.GenerateKey(set)) }
		root := pkitest.New(t, "root", nil, key)
		dir := t.TempDir()
		leaf := pkitest.New(t, "leaf", root, key)
		must(t, newWriter(t, dir, nil, FormatPEM, FormatCombined, FormatPKCS12).Write(Content{
			Chain: []*x509.Certificate{leaf.Cert}, Key: leaf.Key, Roots: []*x509.Certificate{root.Cert},
		}))
		for _, pair := range [][2]string{{chainFile, keyFile}, {combinedFile, combinedFile}} {
			_, err := tls.LoadX509KeyPair(filepath.Join(dir, pair[0]), filepath.Join(dir, pair[1]))
			must(t, err)
		}
		stored, _, _, err := pkcs12.DecodeChain(pkitest.Must(os.ReadFile(filepath.Join(dir, keyStoreFile))), password)
		if err != nil || !leaf.Key.(*mldsa.PrivateKey).Equal(stored) {
			t.Errorf("%s: the key store has a %T, %v", set, stored, err)
		}
	}
}
