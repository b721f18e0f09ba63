package csr

import (
	"cmp"
	"crypto/x509"
	"errors"
	"slices"
	"time"

	"github.com/chancery-project/chancery/trust"
)

// validity checks whether a certificate, an identity or an enrollment may be used now. It is safe for concurrent use.
type validity struct {
	authority   Authority
	distributor Distributor
	machines    Machines // nil if no machine can authenticate
}

// verifyWorkload verifies a client's chain against the roots of its trust domain, and requires a workload identity from
// one of this CA's issuers. Another CA under the same root could state any identity and attestation.
func (v *validity) verifyWorkload(certs []*x509.Certificate) (trust.ID, [][]*x509.Certificate, *Denial) {
	pair, err := v.authority.Issuers()
	if err != nil {
		return trust.ID{}, nil, notReady(err)
	}
	id, paths, err := trust.Verify(certs, trust.Only(pair.First.Bundle()), time.Now())
	if err != nil {
		return trust.ID{}, nil, unauthenticated(ReasonSVID, "%v", err)
	}
	if _, _, ok := id.Workload(); !ok || id.Reserved() {
		return trust.ID{}, nil, unauthenticated(ReasonSVID, "%s is not a workload identity", id)
	}
	hasOwnIssuer := func(path []*x509.Certificate) bool { return len(path) > 1 && v.distributor.OwnIssuer(path[1]) }
	if !slices.ContainsFunc(paths, hasOwnIssuer) {
		return trust.ID{}, nil, cmp.Or(v.notTainted(paths), unauthenticated(ReasonSVID,
			"the certificate of %s is under a root of this CA, but not from one of its issuers; authenticate with a "+
				"token", id))
	}
	return id, paths, nil
}

// identityRevoked reports whether an identity is revoked.
func (v *validity) identityRevoked(id trust.ID) bool {
	return v.distributor.Revoked().Identity(id.String())
}

// notRevoked rejects a revoked certificate, whatever the reason, because its key may be compromised. That includes one
// that was renewed from a revoked serial. The caller can use a token instead, unless the identity itself is revoked.
func (v *validity) notRevoked(id trust.ID, cert *x509.Certificate) *Denial {
	set := v.distributor.Revoked()
	switch {
	case set.Identity(id.String()):
		return revoked(id)
	case cert == nil: // the call had a token
		return nil
	}
	switch revoked, sure := set.Certificate(cert); {
	case revoked:
		return unauthenticated(ReasonSVIDRevoked, "certificate %x is revoked; authenticate with a token",
			cert.SerialNumber)
	case !sure:
		return notReady(errors.New("revocations are still being loaded from the issuance log"))
	}
	return nil
}

// notTainted rejects a certificate that chains to a root only through a tainted key, whose holder could forge any
// identity. The caller can use a token instead.
func (v *validity) notTainted(paths [][]*x509.Certificate) *Denial {
	for _, path := range paths {
		if !slices.ContainsFunc(path[1:], v.distributor.Tainted) {
			return nil
		}
	}
	if len(paths) == 0 { // the call had a token
		return nil
	}
	return unauthenticated(ReasonSVIDTainted,
		"certificate %x chains to a root only through a tainted authority; authenticate with a token",
		paths[0][0].SerialNumber)
}

// stillAllowed repeats the checks for revocation, taint and enrollment just before signing, because a request may have
// waited in the queue or in its batch.
func (v *validity) stillAllowed(id trust.ID, c caller) *Denial {
	if d := cmp.Or(v.notRevoked(id, c.shown), v.notTainted(c.paths), v.stillEnrolled(c)); d != nil {
		return d
	}
	if _, err := v.authority.Issuers(); err != nil { // the replica may have learned of a taint meanwhile
		return notReady(err)
	}
	return nil
}

// stillEnrolled denies a machine that was evicted, or whose identity was revoked, since it authenticated.
func (v *validity) stillEnrolled(c caller) *Denial {
	if c.Method != MethodMachine {
		return nil
	}
	if err := v.machines.Enrolled(c.Machine, c.MachineUID); err != nil {
		return asDenial(err)
	}
	return v.notRevoked(c.ID, nil)
}
