package tbs

import (
	"encoding/asn1"
	"math/big"
	"time"

	cbasn1 "golang.org/x/crypto/cryptobyte/asn1"
)

var (
	oidReason = asn1.ObjectIdentifier{2, 5, 29, 21}
	// OIDIssuingDistributionPoint is the extension of RFC 5280 section 5.2.5.
	OIDIssuingDistributionPoint = asn1.ObjectIdentifier{2, 5, 29, 28}
)

// CRL is everything that goes into the to-be-signed bytes of a version 2 CRL.
type CRL struct {
	Algorithm              []byte // DER
	Issuer                 []byte // DER name
	ThisUpdate, NextUpdate time.Time
	Number                 *big.Int // from 0
	AKI                    []byte
	Entries                []CRLEntry
}

// CRLEntry is one revoked certificate.
type CRLEntry struct {
	Serial *big.Int
	Time   time.Time // of revocation
	Reason int       // CRLReason of RFC 5280 section 5.3.1; 0, unspecified, is left out, as that section asks
}

// Marshal writes the to-be-signed bytes.
func (c *CRL) Marshal() ([]byte, error) {
	e := &encoder{out: make([]byte, 0, 256+48*len(c.Entries))}
	e.sequence(func() {
		e.text(cbasn1.INTEGER, "\x01") // version 2
		e.raw(c.Algorithm...)
		e.raw(c.Issuer...)
		e.time(c.ThisUpdate)
		e.time(c.NextUpdate)
		if len(c.Entries) > 0 { // section 5.1.2.6: absent when there is none
			e.sequence(func() {
				for _, entry := range c.Entries {
					entry.add(e)
				}
			})
		}
		e.element(cbasn1.Tag(0).ContextSpecific().Constructed(), func() {
			e.sequence(func() {
				e.authorityKeyID(c.AKI)
				e.extension(OIDCRLNumber, false, func() { e.integer(cbasn1.INTEGER, c.Number) })
			})
		})
	})
	return e.result()
}

func (c CRLEntry) add(e *encoder) {
	e.sequence(func() {
		e.integer(cbasn1.INTEGER, c.Serial)
		e.time(c.Time)
		if c.Reason == 0 {
			return
		}
		e.sequence(func() {
			e.extension(oidReason, false, func() { e.integer(cbasn1.ENUM, big.NewInt(int64(c.Reason))) })
		})
	})
}
