package trust

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/trust/pki"
)

// shorterCRL is a version of a CRL that lists only some of its certificates. The zero value means that there is none.
type shorterCRL struct {
	der     []byte
	entries int
}

// WithShorter returns the set with shorter versions of its CRLs, which list fewer certificates. It verifies them as
// NewCRLs does. step is 1, or 2 for the shortest. It ignores a version unless the set has a CRL with that issuer and
// number, and no version for that step yet.
func (c *CRLs) WithShorter(
	b *Bundle, step int, ders [][]byte, issuers []*x509.Certificate, now time.Time,
) (*CRLs, error) {
	if c == nil || step < 1 || step > len(crl{}.shorter) {
		return c, nil
	}
	out := c
	for i, der := range ders {
		head, _, err := pki.SplitCRL(der)
		if err == nil {
			err = checkForm(head)
		}
		if err != nil {
			return nil, fmt.Errorf("shorter CRL %d: %w", i, err)
		}
		issuer := &crl{name: head.RawIssuer, keyID: head.AuthorityKeyId}
		at := slices.IndexFunc(out.lists, func(l crl) bool { return l.sameIssuer(issuer) })
		if at < 0 || out.lists[at].number.Cmp(head.Number) != 0 || out.lists[at].shorter[step-1].der != nil {
			continue
		}
		_, revoked, err := parseLargeCRL(der)
		if err = errors.Join(err, checkSigner(head, b, slices.Concat(issuers, b.All()), now)); err != nil {
			return nil, fmt.Errorf("shorter CRL %d, of %q: %w", i, head.Issuer, err)
		}
		out = new(*out)
		out.lists = slices.Clone(out.lists)
		out.lists[at].shorter[step-1] = shorterCRL{slices.Clone(der), len(revoked)}
	}
	return out, nil
}

// Shorter returns the CRLs as DER does, but with the version of the given step in place of each CRL that has one. It
// also returns how many revoked certificates those versions leave out.
func (c *CRLs) Shorter(step int) (ders [][]byte, omitted int) {
	ders = c.DER()
	for i := range ders {
		if l := &c.lists[i]; step >= 1 && step <= len(l.shorter) && l.shorter[step-1].der != nil {
			ders[i] = l.shorter[step-1].der
			omitted += len(l.revoked) - l.shorter[step-1].entries
		}
	}
	return ders, omitted
}

// hasShorter reports whether any of the CRLs has a version of step 2, the shortest.
func (c *CRLs) hasShorter() bool {
	return c != nil && slices.ContainsFunc(c.lists, func(l crl) bool { return l.shorter[1].der != nil })
}
