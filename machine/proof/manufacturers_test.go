package proof

import (
	"bytes"
	"crypto/mldsa"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/test/attest"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// certifiedMethod returns a function that checks a chain for a software key, against the roots in a file.
func certifiedMethod(t *testing.T, roots string) (key any, check func(chain ...[]byte) error) {
	method := pkitest.Must(NewTPM(TPMConfig{Roots: roots, Claims: map[string]Patterns{"serial": {"2a"}}}))
	if err := method.CheckFiles(); err != nil {
		t.Fatal(err)
	}
	rsa := attest.Region(t).Cert
	return rsa.PublicKey, func(chain ...[]byte) error {
		_, _, err := method.accept(Endorsement{rsa.RawSubjectPublicKeyInfo, chain}, time.Now())
		return err
	}
}

func TestManufacturersBundle(t *testing.T) {
	var bundle strings.Builder
	var last *pkitest.CA
	for i := range 400 { // more than 1 MiB with its comments
		last = pkitest.New(t, fmt.Sprint("manufacturer ", i), nil)
		bundle.WriteString(strings.Repeat("# Subject: CN=Manufacturer --- Root CA\r\n", 60) + pkitest.PEM(last))
	}
	file := tokentest.File(t, []byte(bundle.String()))
	key, check := certifiedMethod(t, file)
	if err := check(attest.EndorsementCertificate(last, key)); err != nil {
		t.Error(err)
	}
	if err := os.WriteFile(file, []byte(pkitest.PEM(pkitest.New(t, "other", nil))), 0o600); err != nil {
		t.Fatal(err)
	}
	err := check(attest.EndorsementCertificate(last, key))
	if !strings.Contains(fmt.Sprint(err), `lead to the issuer "CN=manufacturer 399`) {
		t.Errorf("after the CA was removed: %v", err)
	}
}

func TestPaddedSerialNumbers(t *testing.T) {
	root := pkitest.New(t, "root", nil)
	plant := pkitest.New(t, "plant", root)
	key, check := certifiedMethod(t, tokentest.File(t, pem.EncodeToMemory(&pem.Block{
		Type: "CERTIFICATE", Bytes: attest.PadSerial(root.Cert.Raw, root),
	})))
	plain := attest.EndorsementCertificate(plant, key)
	padded := attest.PadSerial(plain, plant)
	issuer := attest.PadSerial(plant.Cert.Raw, root)
	if _, err := x509.ParseCertificate(padded); err == nil {
		t.Fatal("the serial number is not padded")
	}
	if err := check(padded, issuer); err != nil {
		t.Error(err)
	}
	for want, leaf := range map[string][]byte{
		"unknown authority": attest.PadSerial(plain, nil), // its signature is over the minimal encoding
		"verification failure": bytes.Replace(attest.PadSerial(
			bytes.Replace(plain, []byte("\x02\x01\x2a"), []byte("\x02\x01\x2b"), 1), plant),
			[]byte("\x00\x00\x2b"), []byte("\x00\x00\x2a"), 1),
		"keysFile": padded[:len(padded)-1],
	} {
		if err := check(leaf, issuer); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v; want %q", err, want)
		}
	}
}

func TestPossessionOfAnMLDSAKey(t *testing.T) {
	root := pkitest.New(t, "root", nil)
	roots := strings.Repeat(pkitest.PEM(pkitest.New(t, "other", nil)), 150) + pkitest.PEM(root)
	x := pkitest.Must(NewX509(X509Config{Roots: tokentest.File(t, []byte(roots))}))
	for _, set := range []mldsa.Parameters{mldsa.MLDSA44(), mldsa.MLDSA65(), mldsa.MLDSA87()} {
		p := prove(t, root, pkitest.Must(mldsa.GenerateKey(set)), nil)
		if _, err := x.Verify(p, binding, time.Now()); err != nil {
			t.Errorf("%s: %v", set, err)
		}
		if _, err := x.Verify(p, Binding{}, time.Now()); err == nil {
			t.Errorf("%s: the proof is valid for another enrollment", set)
		}
	}
}
