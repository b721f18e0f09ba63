package distribution

import (
	"crypto/x509"
	"time"
)

// OwnIssuer reports whether a certificate has the key of one of this CA's issuers, active or not. It compares keys,
// because another CA can copy an issuer's name and key identifier.
func (d Distributor) OwnIssuer(cert *x509.Certificate) bool {
	return d.source.of().issuers[string(cert.RawSubjectPublicKeyInfo)]
}

// Endorse implements endorsement.Func. Unlike a bundle, an endorsement cannot be out of date, so a replica that is
// behind makes one too.
func (d Distributor) Endorse(leaf *x509.Certificate) []byte {
	k := d.source.of()
	if k.signer == nil {
		return nil
	}
	return k.signer.EndorseServer(leaf, d.MayShareRoot())
}

// ServerPin returns the CA pin once clients can require an endorsement, and "" until then.
func (d Distributor) ServerPin() string { return d.source.of().pin }

// MayShareRoot reports whether another CA may be able to issue certificates under one of this CA's roots.
func (d Distributor) MayShareRoot() bool {
	state := d.source.of().doc.Of(d.config.Domain)
	return len(d.config.Siblings) > 0 || state != nil && state.MayShareRoot(time.Now())
}
