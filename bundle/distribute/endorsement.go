package distribute

import (
	"crypto/x509"
	"time"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// OwnIssuer reports whether a certificate has the key of one of this CA's issuers, active or not. It compares keys,
// because another CA can copy an issuer's name and key identifier.
func (d *Distributor) OwnIssuer(cert *x509.Certificate) bool {
	return d.source.current().issuers[string(cert.RawSubjectPublicKeyInfo)]
}

// Endorse returns the bundle key's endorsement of a server certificate, with the key's history, or nil if the key
// cannot sign. Unlike a bundle, an endorsement cannot be out of date, so a replica that is behind makes one too.
func (d *Distributor) Endorse(leaf *x509.Certificate) []byte {
	k := d.source.current()
	if k.signer == nil {
		return nil
	}
	want := endorsed{leaf: string(leaf.Raw), by: k.signer, shared: d.MayShareRoot()}
	last := d.source.endorsed.Load()
	for e := last; e != nil; e = e.previous {
		if e.leaf == want.leaf && e.by == want.by && e.shared == want.shared {
			return endorsement.Staple(e.signed, k.history)
		}
	}
	want.signed = k.signer.EndorseServer(leaf, want.shared)
	if want.signed == nil {
		return nil
	}
	if last != nil {
		want.previous = &endorsed{leaf: last.leaf, by: last.by, shared: last.shared, signed: last.signed}
	}
	d.source.endorsed.Store(&want)
	return endorsement.Staple(want.signed, k.history)
}

// endorsed caches an endorsement, because each may cost a call to the key store. The previous one is kept too, because
// a server has two certificates during a root rotation.
type endorsed struct {
	leaf     string
	by       *trust.BundleSigner
	shared   bool
	signed   []byte
	previous *endorsed
}

// ServerPin returns the CA pin.
func (d *Distributor) ServerPin() string {
	return d.config.Authority.Document().ServerPin(d.config.Domain)
}

// MayShareRoot reports whether another CA may be able to issue certificates under one of this CA's roots.
func (d *Distributor) MayShareRoot() bool {
	state := d.source.current().doc.Of(d.config.Domain)
	return len(d.config.Siblings) > 0 || (state != nil && state.MayShareRoot(time.Now()))
}
