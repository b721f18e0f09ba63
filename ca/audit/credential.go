package audit

import (
	"bytes"
	"encoding/hex"
	"math/big"
	"strings"
)

// serialPrefix starts the CredentialID of a requester that authenticated with a certificate of this CA.
const serialPrefix = "serial="

// CertificateID returns the CredentialID of a certificate. Its revocation covers what is issued under that ID.
func CertificateID(serial *big.Int) string { return serialPrefix + hex.EncodeToString(serial.Bytes()) }

// Presented returns the hex serial of the certificate that was the requester's credential, or "" if it had another.
func (r *Requester) Presented() string {
	if serial, ok := strings.CutPrefix(r.CredentialID, serialPrefix); ok {
		return serial
	}
	return ""
}

// HasRenewal reports, without decoding them, whether any of some records has a certificate as its credential.
func HasRenewal(records []byte) bool {
	return bytes.Contains(records, []byte(`"credential_id":"`+serialPrefix))
}
