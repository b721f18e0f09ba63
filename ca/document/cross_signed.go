package document

import (
	"crypto/x509"
	"slices"
	"time"

	"github.com/chancery-project/chancery/trust/pki"
)

// In a planned rotation, the old root certifies the new one. That certificate is public and cannot be taken back, so
// whoever trusts the old root also trusts every key under the new one. Three rules follow:
//
//   - Its record outlives the rotation, both roots and a restore.
//   - A taint of the new root, or of an issuer under it, also taints the old root; see taintSigners.
//   - After a return to the old root, the new root's issuers stay, so that their CRLs do; see keepUnderSigner.
//
// SVIDs carry the cross-certificate, which is then said to be served, only by an admin's choice. Once the old root has
// left the bundle, such a chain does not validate as it is sent, and a verifier that searches for no shorter path
// rejects it.

// CrossSigned is the record of a cross-certificate that one root of this CA has signed for the next.
type CrossSigned struct {
	Signer      string `json:"signer"`      // ID of the old root
	Root        string `json:"root"`        // ID of the new one
	Certificate string `json:"certificate"` // in PEM
	// Until is when new SVIDs stop carrying the certificate, so that they expire before it does.
	Until time.Time `json:"until"`
	// Stopped is set if new SVIDs do not carry the certificate, by an admin's command or from the start.
	Stopped bool      `json:"stopped,omitempty"`
	Changed time.Time `json:"changed,omitzero"` // when an admin last stopped or resumed it
}

// NeverServed reports whether the certificate was stored as stopped, and has stayed so. No program can depend on it.
func (c *CrossSigned) NeverServed() bool { return c.Stopped && c.Changed.IsZero() }

const (
	// maxCrossSigned limits the records. Those of the document's own roots are never dropped.
	maxCrossSigned = 64
	// chainChangeTime is how long agents are asked to replace SVIDs after a stop or a resume.
	chainChangeTime = time.Hour
)

// CrossRecords are the records of a CA, and those of the parent that it follows.
type CrossRecords struct{ own, parents []CrossSigned }

// All returns the records, the CA's own first. Callers must not change them.
func (records CrossRecords) All() []CrossSigned {
	if len(records.parents) == 0 {
		return records.own
	}
	return slices.Concat(records.own, records.parents)
}

// of returns a root's record and certificate, or nil. A root is cross-signed only when it is generated, so it
// has at most one.
func (records CrossRecords) of(root string) (*CrossSigned, *x509.Certificate) {
	for _, c := range records.All() {
		if c.Root != root {
			continue
		}
		if certs, err := parsed.certificates(c.Certificate); err == nil && len(certs) == 1 && pki.ID(certs[0]) == root {
			return &c, certs[0]
		}
	}
	return nil, nil
}

// KeepCrossSigned copies the records that only an earlier state has, because the parent may have lost them in a restore.
func (p *Parent) KeepCrossSigned(earlier *Parent) {
	all := append(missingFrom(p.CrossSigned, earlier.CrossSigned), p.CrossSigned...)
	p.CrossSigned = all[max(0, len(all)-maxCrossSigned):]
}

// missingFrom returns the records in others for whose root have has no record.
func missingFrom(have, others []CrossSigned) []CrossSigned {
	return slices.DeleteFunc(slices.Clone(others), func(c CrossSigned) bool {
		return slices.ContainsFunc(have, func(x CrossSigned) bool { return x.Root == c.Root })
	})
}
