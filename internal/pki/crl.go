package pki

import "crypto/x509"

// ParseCRL returns an empty CRL in place of a malformed one.
func ParseCRL(der []byte) *x509.RevocationList {
	crl, err := x509.ParseRevocationList(der)
	if err != nil {
		return new(x509.RevocationList)
	}
	return crl
}

// CRLNumber returns the number of a CRL, or 0 if it has none that Chancery would sign. Chancery's numbers start at 1.
func CRLNumber(crl *x509.RevocationList) uint64 {
	if crl.Number == nil || !crl.Number.IsUint64() {
		return 0
	}
	return crl.Number.Uint64()
}
