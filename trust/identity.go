package trust

import (
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/trust/pki"
)

// Identity is an immutable snapshot of an X509-SVID, its key and the bundle that it was verified against. Its fields
// must not be modified.
type Identity struct {
	ID         ID
	Chain      []*x509.Certificate // leaf first, then intermediates; no root
	Key        crypto.Signer
	Bundle     *Bundle
	ReceivedAt time.Time // wall clock; renewal counts from here, not from the backdated NotBefore

	fits *Bundle // the bundle that it was last verified against, or nil
}

// NewIdentity returns an identity after checking that the key matches the leaf, that the leaf is an SVID for want or
// for the same path in another domain of the bundle (WithMigrationBundles), and that the chain verifies against the bundle at time
// now.
func NewIdentity(want ID, chain []*x509.Certificate, key crypto.Signer, b *Bundle, now time.Time) (*Identity, error) {
	if len(chain) == 0 {
		return nil, errors.New("the chain is empty")
	}
	if !SameKey(chain[0].PublicKey, key.Public()) {
		return nil, fmt.Errorf("certificate with serial %x does not match the private key",
			chain[0].SerialNumber.Bytes())
	}
	id, _, err := Verify(chain, Only(b), now)
	if err != nil {
		return nil, err
	}
	if id != want && (b.Of(want.Domain()) == nil || id != want.WithDomain(id.Domain())) {
		return nil, fmt.Errorf("certificate is for %s; requested %s", id, want)
	}
	return &Identity{ID: id, Chain: chain, Key: key, Bundle: b, ReceivedAt: now.Round(0), fits: b}, nil
}

// WithBundle returns the same SVID with another bundle, against which it must also verify. An SVID that is expired or
// not yet valid accepts any bundle. Revocation is not checked: trust updates must not wait for a new SVID. If the roots
// are unchanged, as in most updates, the SVID is not verified again.
func (i *Identity) WithBundle(b *Bundle, now time.Time) (*Identity, error) {
	next := *i
	if pki.Current(i.Leaf(), now) && !b.SameRoots(i.fits) {
		if _, _, err := Verify(i.Chain, Only(b.WithCRLs(nil)), now); err != nil {
			return nil, err
		}
		next.fits = b
	}
	next.Bundle = b
	return &next, nil
}

// Leaf returns the SVID's own certificate.
func (i *Identity) Leaf() *x509.Certificate { return i.Chain[0] }

// Serial returns the leaf's serial number in lower-case hex.
func (i *Identity) Serial() string { return fmt.Sprintf("%x", i.Leaf().SerialNumber.Bytes()) }

// NotAfter returns the leaf's expiry.
func (i *Identity) NotAfter() time.Time { return i.Leaf().NotAfter }

// TLSCertificate returns the chain and key for crypto/tls.
func (i *Identity) TLSCertificate() *tls.Certificate {
	c := &tls.Certificate{PrivateKey: i.Key, Leaf: i.Leaf()}
	c.Certificate = pki.DER(i.Chain)
	return c
}
