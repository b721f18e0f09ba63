package trust

import (
	"crypto/x509"

	"github.com/chancery-project/chancery/trust/endorsement"
)

// EndorseServer signs the certificate of one of the CA's servers, so that clients can tell it from a certificate that
// another CA issued under the same root. sharedRoot tells them that there may be such a CA.
func (s *BundleSigner) EndorseServer(leaf *x509.Certificate, sharedRoot bool) []byte {
	return endorsement.Sign(s.key, leaf, sharedRoot)
}
