package revocation

import "github.com/chancery-project/chancery/ca/authority"

// recordRecertified asks for a new CRL number if an issuer's CRL expires with a certificate that a later one of the
// same key has replaced. Verifiers would otherwise reject the issuer's leaves from then on. Caller holds mu.
func (m *Manager) recordRecertified(signers []authority.CRLSigner) {
	for i := range signers {
		s := &signers[i]
		have, ok := m.last[keyOf(s)]
		if ok && s.Issuer != nil && m.at != nil && have.number == m.at.Number && have.final &&
			have.nextUpdate.Before(m.at.request(s.Issuer).NextUpdate) {
			m.numbers.cutShort = have.number
		}
	}
}
