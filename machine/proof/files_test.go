package proof

import (
	"crypto/ed25519"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestCRLsOfVersion1AndOfManyEntries(t *testing.T) {
	public, private, _ := ed25519.GenerateKey(nil)
	issuer := &x509.Certificate{PublicKey: public, PublicKeyAlgorithm: x509.Ed25519}
	algorithm := pkix.AlgorithmIdentifier{Algorithm: asn1.ObjectIdentifier{1, 3, 101, 112}}
	type entry struct {
		Serial *big.Int
		Time   time.Time
	}
	var file crlFile
	path := filepath.Join(t.TempDir(), "corp.crl")
	for _, n := range []int{1, 60_000, 2} {
		now := time.Now().UTC()
		signed := pkitest.Must(asn1.Marshal(struct {
			Algorithm  pkix.AlgorithmIdentifier
			Issuer     pkix.RDNSequence
			This, Next time.Time
			Entries    []entry
		}{
			algorithm, pkix.Name{CommonName: "corp"}.ToRDNSequence(), now, now.Add(time.Hour),
			slices.Repeat([]entry{{big.NewInt(1 << 40), now}}, n),
		}))
		der := pkitest.Must(asn1.Marshal(struct {
			Signed    asn1.RawValue
			Algorithm pkix.AlgorithmIdentifier
			Signature asn1.BitString
		}{asn1.RawValue{FullBytes: signed}, algorithm, asn1.BitString{Bytes: ed25519.Sign(private, signed), BitLength: 512}}))
		if err := os.WriteFile(path, der, 0o600); err != nil {
			t.Fatal(err)
		}
		crls, err := file.read(path)
		if err != nil || len(crls) != 1 || len(crls[0].RevokedCertificateEntries) != n {
			t.Fatalf("%d entries in %d bytes: %v", n, len(der), err)
		}
		if err := crls[0].CheckSignatureFrom(issuer); err != nil {
			t.Error(err)
		}
	}
}

func TestSerialsAsToolsPrintThem(t *testing.T) {
	got := withPlainSerials(map[string]Patterns{"serial": {"0123", "5A:1C", "0A*", "0"}})["serial"]
	if want := (Patterns{"123", "5a1c", "0a*", "0"}); !slices.Equal(got, want) {
		t.Errorf("got %q; want %q", got, want)
	}
}
