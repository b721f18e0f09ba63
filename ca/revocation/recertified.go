package revocation

import "github.com/chancery-project/chancery/ca/authority"

// recordRecertified asks for a new CRL number if an issuer's key has got a certificate with a later expiry, while its
// current CRL was cut short at the expiry of the old certificate. Verifiers would otherwise reject the issuer's leaves
// once that CRL expires. Caller holds mu.
func (m *Manager) recordRecertified(signers []authority.CRLSigner) {
	for i := range signers {
		s := &signers[i]
		have, ok := m.last[keyOf(s)]
		if ok && s.Issuer != nil && m.listing != nil && have.number == m.listing.Number && have.final &&
			have.nextUpdate.Before(m.listing.request(s.Issuer).NextUpdate) {
			m.numbers.cutShort = have.number
		}
	}
}
