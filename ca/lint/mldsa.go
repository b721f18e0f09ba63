package lint

import (
	"bytes"
	"crypto/mldsa"
	"crypto/x509"
	"errors"
	"fmt"

	"golang.org/x/crypto/cryptobyte"
	cbasn1 "golang.org/x/crypto/cryptobyte/asn1"
)

// mldsaArc is the OID 2.16.840.1.101.3.4.3 in DER. One more octet selects the parameter set.
var mldsaArc = []byte{0x60, 0x86, 0x48, 0x01, 0x65, 0x03, 0x04, 0x03}

// mldsaKeySizes holds the size of a public key, by the last octet of its OID.
var mldsaKeySizes = map[string]int{
	"\x11": mldsa.MLDSA44PublicKeySize, "\x12": mldsa.MLDSA65PublicKeySize, "\x13": mldsa.MLDSA87PublicKeySize,
}

// checkMLDSAKey checks the encoding and the usages of an ML-DSA key, for which zlint has no lints.
func checkMLDSAKey(s *Subject) error {
	in := cryptobyte.String(s.SPKI)
	var info, algorithm, oid cryptobyte.String
	if !in.ReadASN1(&info, cbasn1.SEQUENCE) || !info.ReadASN1(&algorithm, cbasn1.SEQUENCE) ||
		!algorithm.ReadASN1(&oid, cbasn1.OBJECT_IDENTIFIER) {
		return errors.New("the public key has no algorithm")
	}
	set, ok := bytes.CutPrefix(oid, mldsaArc)
	size := mldsaKeySizes[string(set)]
	if !ok || size == 0 {
		return nil
	}
	const signing = x509.KeyUsageDigitalSignature | x509.KeyUsageContentCommitment | x509.KeyUsageCertSign |
		x509.KeyUsageCRLSign
	var key []byte
	switch {
	case !algorithm.Empty():
		return errors.New("the key's algorithm has parameters")
	case !info.ReadASN1BitStringAsBytes(&key) || len(key) != size:
		return fmt.Errorf("the key has %d bytes; expected %d", len(key), size)
	case s.KeyUsage&^signing != 0:
		return errors.New("a key usage for encryption or key agreement is set, but the key can only sign")
	}
	return nil
}
