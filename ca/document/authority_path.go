package document

import (
	"bytes"
	"crypto/x509"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// An issuer's chain may continue beyond its root with cross-certificates. Authority.Root says where the path ends, and
// only a rotation changes that. The cross-certificates that this CA signs itself are stored once for each root; see
// CrossSigned.

// split returns the authority's path up to its root, and the cross-certificates after that.
func (a *Authority) split() (path, cross []*x509.Certificate, _ error) {
	chain, err := a.Certificates()
	for i := 1; i < len(chain) && err == nil; i++ {
		if pki.ID(chain[i]) == a.Root && !isRenamed(chain[i]) {
			return chain[:i:i], chain[i:], nil
		}
	}
	return chain, nil, err
}

// isRenamed reports whether a CA certified its own key under another name. Such a certificate has the ID of that CA, but
// is an intermediate below it.
func isRenamed(c *x509.Certificate) bool {
	return !bytes.Equal(c.RawSubject, c.RawIssuer) &&
		c.CheckSignature(c.SignatureAlgorithm, c.RawTBSCertificate, c.Signature) == nil
}

// Path is like Certificates, without the cross-certificates of the root.
func (a *Authority) Path() ([]*x509.Certificate, error) {
	path, _, err := a.split()
	return path, err
}

// hasKeyOf reports whether a certificate is for the authority's key.
func (a *Authority) hasKeyOf(c *x509.Certificate) bool {
	own, err := a.X509()
	return err == nil && trust.SameKey(own.PublicKey, c.PublicKey)
}
