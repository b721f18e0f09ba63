package siblings

import (
	"bytes"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// expiryMargin is how long before its next update a sibling's CRL is withdrawn, so that no proxy holds an expired one.
const expiryMargin = 2 * time.Minute

// Lists are CRLs with the certificates that verify them, in DER.
type Lists struct{ CRLs, Issuers [][]byte }

func (l *Lists) encode() []byte {
	out := pki.EncodeCRLs(l.CRLs)
	for _, der := range l.Issuers {
		out = append(out, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	}
	return out
}

func (l *Lists) digest() []byte {
	h := sha256.New()
	for _, der := range slices.Concat(l.CRLs, l.Issuers) {
		h.Write(der) // DER is self-delimiting
	}
	return h.Sum(nil)
}

// Equal reports whether both hold the same CRLs and certificates, in the same order.
func (l *Lists) Equal(o *Lists) bool {
	return l != nil && o != nil &&
		slices.EqualFunc(l.CRLs, o.CRLs, bytes.Equal) && slices.EqualFunc(l.Issuers, o.Issuers, bytes.Equal)
}

// appendNew appends each DER value that is not there already.
func appendNew(all [][]byte, ders ...[]byte) [][]byte {
	for _, der := range ders {
		if !slices.ContainsFunc(all, func(have []byte) bool { return bytes.Equal(have, der) }) {
			all = append(all, der)
		}
	}
	return all
}

// readFiles reads the CRLs and certificates in some files, without duplicates. It fails if they hold no CRL.
func readFiles(paths ...string) (*Lists, error) {
	l := new(Lists)
	for _, path := range paths {
		data, err := infile.Read(path, pki.MaxCRLFileSize)
		if err != nil {
			return nil, err
		}
		blocks, err := pki.Decode(data)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		for _, b := range blocks {
			switch b.Type {
			case "X509 CRL":
				l.CRLs = appendNew(l.CRLs, b.Bytes)
			case "CERTIFICATE":
				l.Issuers = appendNew(l.Issuers, b.Bytes)
			default:
				return nil, fmt.Errorf("%s holds a %s; expected CRLs and certificates", path, b.Type)
			}
		}
	}
	if len(l.CRLs) == 0 {
		return nil, fmt.Errorf("no CRL in %q", paths)
	}
	return l, nil
}

// verify checks the lists of one CA as an agent does. With skipUntrusted it leaves out the CRLs of issuers under other roots:
// proxies refuse their leaves anyway, and a sibling may be ahead or behind in a root rotation.
func (l *Lists) verify(b *trust.Bundle, skipUntrusted bool, now time.Time) (*trust.CRLs, error) {
	return l.verifyUpTo(trust.MaxCRLs, b, skipUntrusted, now)
}

// verifyUpTo is verify with another limit on the number of CRLs and of certificates.
func (l *Lists) verifyUpTo(most int, b *trust.Bundle, skipUntrusted bool, now time.Time) (*trust.CRLs, error) {
	if len(l.CRLs) > most || len(l.Issuers) > most {
		return nil, fmt.Errorf("more than %d CRLs or certificates", most)
	}
	issuers, err := collect.TryMap(l.Issuers, x509.ParseCertificate)
	if err != nil {
		return nil, err
	}
	ders := l.CRLs
	if skipUntrusted {
		ders = slices.DeleteFunc(slices.Clone(ders), func(der []byte) bool {
			_, err := trust.NewCRLs(b, [][]byte{der}, issuers, now)
			_, untrusted := errors.AsType[x509.UnknownAuthorityError](err)
			return untrusted
		})
	}
	if len(ders) == 0 {
		return nil, errors.New("none of its issuers is under this CA's roots")
	}
	return trust.NewCRLs(b, ders, issuers, now)
}

// underOtherRoot reports whether the lists have roots of their own under which they verify, and b has none of those.
// Lists that merely fail to verify may be those of a real sibling, with a certificate missing.
func (l *Lists) underOtherRoot(b *trust.Bundle, now time.Time) bool {
	certificates, _ := collect.TryMap(l.Issuers, x509.ParseCertificate) // without them, there is no root
	roots := pki.SelfSignedOf(certificates)
	trusted := func(root *x509.Certificate) bool {
		return slices.ContainsFunc(b.All(), func(c *x509.Certificate) bool { return pki.SameCA(c, root) })
	}
	other, err := trust.NewBundle(b.Domain(), 0, roots)
	if err != nil || slices.ContainsFunc(roots, trusted) {
		return false
	}
	_, err = l.verify(other, false, now)
	return err == nil
}

// signers returns the certificates of the CRLs' issuers.
func (l *Lists) signers() []*x509.Certificate {
	crls, _ := collect.TryMap(l.CRLs, x509.ParseRevocationList) // lists that do not parse are never used
	issuers, _ := collect.TryMap(l.Issuers, x509.ParseCertificate)
	return collect.Filter(issuers, func(c *x509.Certificate) bool {
		return slices.ContainsFunc(crls, func(crl *x509.RevocationList) bool {
			return bytes.Equal(crl.AuthorityKeyId, pki.KeyID(c))
		})
	})
}

// revokes reports whether a CRL has an entry.
func (l *Lists) revokes() bool {
	crls, _ := collect.TryMap(l.CRLs, pki.ParseAnyCRL)
	return slices.ContainsFunc(crls, func(c *x509.RevocationList) bool { return len(c.RevokedCertificateEntries) > 0 })
}

// current returns the verified CRLs, or why a proxy that has them would refuse valid leaves.
func (l *Lists) current(b *trust.Bundle, skipUntrusted bool, now time.Time) ([]*x509.RevocationList, error) {
	verified, err := l.verify(b, skipUntrusted, now)
	if err != nil {
		return nil, err
	}
	crls, crlErr := collect.TryMap(verified.DER(), x509.ParseRevocationList)
	issuers, issuerErr := collect.TryMap(l.Issuers, x509.ParseCertificate)
	if err := errors.Join(crlErr, issuerErr); err != nil {
		return nil, err
	}
	// A CRL that lasts as long as its issuer needs no margin, because the issuer's leaves expire with it.
	live := false
	for _, crl := range crls {
		expiresWithIssuer := slices.ContainsFunc(issuers, func(c *x509.Certificate) bool {
			return bytes.Equal(pki.KeyID(c), crl.AuthorityKeyId) && !c.NotAfter.After(crl.NextUpdate)
		})
		switch {
		case crl.ThisUpdate.After(now):
			return nil, fmt.Errorf("the CRL of %q is not valid before %s", crl.Issuer, text.Time(crl.ThisUpdate))
		case !expiresWithIssuer && !now.Add(expiryMargin).Before(crl.NextUpdate):
			return nil, fmt.Errorf("the CRL of %q has expired or is about to: it is due for its next update at %s",
				crl.Issuer, text.Time(crl.NextUpdate))
		}
		live = live || now.Before(crl.NextUpdate)
	}
	if !live {
		return nil, errors.New("all of its known issuers have expired")
	}
	return crls, nil
}
