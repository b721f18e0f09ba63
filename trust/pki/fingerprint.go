package pki

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"strings"
)

// FingerprintPrefix starts every fingerprint.
const FingerprintPrefix = "sha256:"

// Fingerprint returns the SHA-256 of a certificate, as `openssl x509 -fingerprint -sha256` computes it.
func Fingerprint(c *x509.Certificate) string {
	sum := sha256.Sum256(c.Raw)
	return FingerprintPrefix + hex.EncodeToString(sum[:])
}

// ParseFingerprint normalizes a fingerprint. It accepts upper case and the colons that OpenSSL prints.
func ParseFingerprint(text string) (string, error) {
	digits, ok := strings.CutPrefix(strings.ToLower(text), FingerprintPrefix)
	sum, err := hex.DecodeString(strings.ReplaceAll(digits, ":", ""))
	if !ok || err != nil || len(sum) != sha256.Size {
		return "", fmt.Errorf("%.120q is not a fingerprint, which is %s and 64 hex digits", text, FingerprintPrefix)
	}
	return FingerprintPrefix + hex.EncodeToString(sum), nil
}
