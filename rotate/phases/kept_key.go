package phases

import "github.com/chancery-project/chancery/ca/document"

// A root rotation may keep a key, which waitGate handles. A new root may certify the issuer key that already signs.
// Leaves from before and after the switch then look the same, and only the chains that were sent with them differ. No
// consumer can report that, so the old root stays until every leaf that was signed before the switch has expired. The
// same wait applies if the new root has the old root's key: the old leaves then still verify, so their CRL must stay.

// keepsKey reports whether the successor has the key of the old issuer or of the old root.
func keepsKey(s *document.DomainState) bool {
	return s.Succession().KeepsIssuerKey() || s.Succession().KeepsRootKey()
}
