package proof

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/csr"
)

// Reasons of refusals, in addition to csr's reasons for tokens. They are stable.
const (
	ReasonClaim              = "CLAIM_MISMATCH"      // a claim is missing, fails its check, or does not fit a template
	ReasonTokenLifetime      = "TOKEN_LIFETIME"      // the token is valid for too long
	ReasonCertificate        = "CERTIFICATE_INVALID" // malformed, untrusted, or not for client authentication
	ReasonCertificateExpired = "CERTIFICATE_EXPIRED" // or not valid yet
	ReasonCertificateRevoked = "CERTIFICATE_REVOKED"
	ReasonPossession         = "POSSESSION_INVALID" // the signature is wrong, too old, or for another key or CA

	ReasonInstance         = "INSTANCE_IDENTITY_INVALID" // malformed, or not signed by a listed certificate
	ReasonInstanceAge      = "INSTANCE_TOO_OLD"          // it started more than maxAge ago
	ReasonInstanceEnrolled = "INSTANCE_ENROLLED"         // it has already enrolled another key
	ReasonEndorsement      = "ENDORSEMENT_KEY_UNKNOWN"   // malformed, not listed, or without a certificate
)

// Result is what a verified credential says about a machine.
type Result struct {
	Path string // of the machine's SPIFFE ID; empty if the method has no ID template
	Name string // of the machine; empty if the method has no name template
	// Subject is the credential's holder, the same for all its credentials. Several machines may share it, such as
	// the VMs of one service account.
	Subject string
	// Credential identifies the token or certificate in the audit log.
	Credential string
	// Use identifies this use of the credential. A second proof with the same value is a replay. After Expires, Verify
	// itself refuses it.
	Use     string
	Expires time.Time
}

// refuse returns the denial of a credential.
func refuse(reason, format string, args ...any) error {
	return &csr.Denial{Code: codes.Unauthenticated, Reason: reason, Detail: fmt.Sprintf(format, args...)}
}

// digest returns the first 128 bits of a SHA-256, in hex.
func digest(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:16])
}
