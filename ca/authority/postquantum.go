package authority

import (
	"crypto/x509"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
)

// The ML-DSA type of SVIDs belongs to a root, and is fixed when that root is added. A change of the config therefore
// takes effect only through a root rotation and its gates, and a rollback restores the old type.

// StaysClassical tells an admin what ML-DSA SVIDs do not protect.
const StaysClassical = "JWT keys, the bundle key, tokens, and the keys of admins and other projects' clients stay " +
	"classical, and the key exchange remains each program's default (docs/security/post-quantum.md)"

// svidKeyTypeUnder returns the SVIDKeyType for a new root. A classical root keeps classical SVIDs, because ML-DSA keys
// under it would have the cost and none of the protection.
func svidKeyTypeUnder(root *x509.Certificate, configured ca.KeyType) ca.KeyType {
	if kt, _ := ca.TypeOf(root.PublicKey); kt.PostQuantum() && configured.PostQuantum() {
		return configured
	}
	return ""
}

// setSVIDKeyType records the configured type in a root that the change in progress adds.
func setSVIDKeyType(root *document.Authority, configured ca.KeyType) {
	if cert, err := root.X509(); err == nil {
		root.SVIDKeyType = string(svidKeyTypeUnder(cert, configured))
	}
}

// SetSVIDKeyType records Config.SVIDKeyType in the new root of the rotation in progress. Only the change that adds that
// root may call it.
func (g *Generator) SetSVIDKeyType(next *document.Document) {
	state := next.State(g.config.Domain)
	if root := pendingRoot(state); root != nil {
		setSVIDKeyType(root, g.config.SVIDKeyType)
	}
}

// NextSVIDKeyType returns the ML-DSA type of SVIDs under a new root, or under a generated one if root is nil. It
// returns "" if they will be classical.
func (g *Generator) NextSVIDKeyType(root *x509.Certificate) ca.KeyType {
	if kt := g.config.SVIDKeyType; kt.PostQuantum() && (root == nil || svidKeyTypeUnder(root, kt) != "") {
		return kt
	}
	return ""
}
