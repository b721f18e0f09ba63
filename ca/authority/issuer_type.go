package authority

import (
	"cmp"

	"github.com/chancery-project/chancery/ca"
)

// The config alone chooses among the classical key types of issuers, and the document does not record the choice. It
// needs no gate, because every verifier accepts each of those types under any root.

// issuerType returns the key type for an issuer: that of its SVIDs if they have ML-DSA keys, otherwise the configured
// one, and by default the one that suits the root's key type.
func issuerType(root, configured, svids ca.KeyType) ca.KeyType {
	if svids.PostQuantum() {
		return svids
	}
	return cmp.Or(configured, ca.IssuerType(root), ca.P256)
}

// NextIssuerType returns the key type of a new issuer, given the types of its root and its SVIDs. An empty root stands
// for one that is external or still to be generated, and empty svids for classical ones.
func (g *Generator) NextIssuerType(root, svids ca.KeyType) ca.KeyType {
	return issuerType(cmp.Or(root, g.config.KeyType), g.config.IssuerKeyType, svids)
}
