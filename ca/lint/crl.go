package lint

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"math/big"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/tbs"
	"github.com/chancery-project/chancery/internal/text"
)

// CRL is a CRL with the values to check it against.
type CRL struct {
	CRL *x509.RevocationList
	Now time.Time

	IssuerName, IssuerSKI []byte
	IssuerNotAfter        time.Time

	Number  *big.Int // the requested CRL number
	Entries int      // the requested number of entries
}

// Run returns the first rule that the CRL breaks.
func (l *CRL) Run() error {
	c := l.CRL
	fail := func(name, section, format string, args ...any) error {
		return fmt.Errorf("lint %s (%s): %w", name, section, fmt.Errorf(format, args...))
	}
	isScope := func(e pkix.Extension) bool { return e.Id.Equal(tbs.OIDIssuingDistributionPoint) }
	switch {
	case !bytes.Equal(c.RawIssuer, l.IssuerName) || !bytes.Equal(c.AuthorityKeyId, l.IssuerSKI):
		return fail("crl_issuer", "RFC 5280 5.1.2.3, 5.2.1", "issuer or authority key identifier is not the issuer's")
	case c.Number == nil || c.Number.Sign() < 0 || c.Number.BitLen() > 159:
		return fail("crl_number", "RFC 5280 5.2.3", "it must be non-negative and have at most 20 octets")
	case c.Number.Cmp(l.Number) != 0 || len(c.RevokedCertificateEntries) != l.Entries:
		return fail("crl_what_was_asked", "matches the request", "number or entries differ from the request")
	case c.ThisUpdate.After(l.Now):
		return fail("crl_validity", "RFC 5280 5.1.2.4", "thisUpdate %s is in the future", text.Time(c.ThisUpdate))
	case !c.NextUpdate.After(c.ThisUpdate) || !c.NextUpdate.After(l.Now):
		return fail("crl_validity", "RFC 5280 5.1.2.5", "nextUpdate %s must be after thisUpdate %s and in the future",
			text.Time(c.NextUpdate), text.Time(c.ThisUpdate))
	case c.NextUpdate.After(l.IssuerNotAfter):
		return fail("crl_validity", "within the issuer's validity",
			"nextUpdate %s is after its issuer's chain expires at %s",
			text.Time(c.NextUpdate), text.Time(l.IssuerNotAfter))
	case slices.ContainsFunc(c.Extensions, isScope):
		return fail("crl_idp", "RFC 5280 5.2.5", "an issuing distribution point makes verifiers ignore or reject it")
	}
	seen := map[string]bool{}
	for n, e := range c.RevokedCertificateEntries {
		serial := e.SerialNumber.Text(16)
		switch {
		case e.SerialNumber.Sign() <= 0 || e.SerialNumber.BitLen() > 159:
			return fail("crl_serial", "RFC 5280 4.1.2.2",
				"entry %d: serial %s must be positive and have at most 20 octets", n, serial)
		case seen[serial]:
			return fail("crl_serial", "RFC 5280 5.1.2.6", "entry %d: serial %s is listed twice", n, serial)
		case e.RevocationTime.After(l.Now): // thisUpdate itself may be backdated
			return fail("crl_entry", "RFC 5280 5.3", "entry %d: revoked at %s, in the future", n,
				text.Time(e.RevocationTime))
		// Code 7 is unassigned, and 8 (removeFromCRL) is only for delta CRLs.
		case e.ReasonCode < 0 || e.ReasonCode > 10 || e.ReasonCode == 7 || e.ReasonCode == 8:
			return fail("crl_entry", "RFC 5280 5.3.1", "entry %d: reason %d is invalid in a full CRL", n, e.ReasonCode)
		}
		seen[serial] = true
	}
	return nil
}
