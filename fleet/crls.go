package fleet

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/tbs"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// Limits on the CRLs of downstream servers, which every cluster stores in its document.
const (
	maxIssuers = 16   // unexpired ones of one server
	maxEntries = 8000 // of all servers; half of them are reserved, in equal parts
	// maxChains limits the certificates of one server's issuers with their intermediates, and maxChain those of one.
	maxChains, maxChain = 4 * maxIssuers, 8
	// entryBytes and crlBytes bound an entry, and the rest of a CRL without its signature.
	entryBytes, crlBytes = 64, 1024
	// minBackdate is half of what servers use. An agent that has a CRL from the future withdraws all CRLs.
	minBackdate = 30 * time.Minute
)

var (
	oidAuthorityKeyID = asn1.ObjectIdentifier{2, 5, 29, 35}
	oidReasonCode     = asn1.ObjectIdentifier{2, 5, 29, 21}
)

// errOtherRoot marks the CRL of an issuer under a root that the bundle lacks. Nobody needs it.
var errOtherRoot = errors.New("its issuer is under none of the roots")

// describe parses a CRL, and finds its issuer among issuers and its root in the bundle. It returns errOtherRoot if no
// such chain exists.
func describe(
	der []byte, issuers []*x509.Certificate, b *trust.Bundle, now time.Time,
) (out document.IssuerCRL, _ *x509.RevocationList, _ error) {
	list, err := x509.ParseRevocationList(der)
	if err != nil {
		return out, nil, err
	}
	for i, c := range issuers {
		if !bytes.Equal(c.RawSubject, list.RawIssuer) || !bytes.Equal(pki.KeyID(c), list.AuthorityKeyId) {
			continue
		}
		chain := append([]*x509.Certificate{c}, slices.Delete(slices.Clone(issuers), i, i+1)...)
		path, err := b.PathTo(chain, clock.Later(now, c.NotBefore))
		if err != nil {
			continue
		}
		out = document.IssuerCRL{
			Issuer: pki.ID(c), Root: pki.ID(path[len(path)-1]), CRL: der, Entries: len(list.RevokedCertificateEntries),
			Next: list.NextUpdate.UTC(), Until: c.NotAfter.UTC(),
		}
		for _, x := range path[:max(1, len(path)-1)] {
			out.Chain = append(out.Chain, x.Raw)
		}
		return out, list, nil
	}
	return out, list, errOtherRoot
}

// parseIssuers parses certificates, and skips those that do not parse. The CRLs of those issuers are then left out too.
func parseIssuers(ders [][]byte) (out []*x509.Certificate) {
	for _, der := range ders {
		if c, err := x509.ParseCertificate(der); err == nil {
			out = append(out, c)
		}
	}
	return out
}

// verify returns those CRLs of a downstream server that every agent and proxy would accept. refused says why the last
// unusable CRL was left out. A CRL under an unknown root is left out without a reason.
func verify(l siblings.Lists, b *trust.Bundle, now time.Time) (good []document.IssuerCRL, refused string) {
	if len(l.CRLs) > maxIssuers || len(l.Issuers) > maxChains {
		return nil, fmt.Sprintf("it sent %d CRLs and %d certificates; the limit is %d issuers",
			len(l.CRLs), len(l.Issuers), maxIssuers)
	}
	all := parseIssuers(l.Issuers)
	for _, der := range l.CRLs {
		crl, list, err := describe(der, all, b, now)
		if err == nil && !ownsName(parseIssuers(crl.Chain)) {
			err = errOtherRoot
		}
		if err == nil {
			err = checkPlain(list, now)
		}
		if err == nil {
			_, err = trust.NewCRLs(b, [][]byte{der}, parseIssuers(crl.Chain), now)
		}
		if err == nil {
			good = append(good, crl)
		} else if !errors.Is(err, errOtherRoot) {
			refused = fmt.Sprintf("the CRL of issuer %s is unusable: %.300v", cmp.Or(crl.Issuer, "(unknown)"), err)
		}
	}
	return good, refused
}

// ownsName reports whether the first certificate of a verified chain cannot pose as another cluster's issuer. The chain
// does not include the root.
//
// A CA below a cluster's issuer could copy any name and key identifier. So unless a root has signed the certificate,
// both must be derived from its key. That holds for every issuer that the parent signs, even below an intermediate that
// a restore has lost.
func ownsName(chain []*x509.Certificate) bool {
	c := chain[0]
	if pki.SelfSigned(c) || len(chain) > maxChain {
		return false
	}
	if len(chain) == 1 {
		return true
	}
	id, err := tbs.KeyID(c.RawSubjectPublicKeyInfo)
	return err == nil && bytes.Equal(id, c.SubjectKeyId) && c.Subject.CommonName == pki.CAName("issuer", id)
}

// checkPlain accepts only the form of CRL that Chancery signs. A proxy that cannot parse one CRL rejects the whole set.
func checkPlain(list *x509.RevocationList, now time.Time) error {
	// only reports whether each extension is one of the known ones, and occurs once.
	only := func(all []pkix.Extension, known ...asn1.ObjectIdentifier) bool {
		for _, e := range all {
			i := slices.IndexFunc(known, e.Id.Equal)
			if i < 0 {
				return false
			}
			known = slices.Delete(known, i, i+1)
		}
		return true
	}
	entries := list.RevokedCertificateEntries
	switch {
	case list.ThisUpdate.After(now.Add(-minBackdate)):
		return fmt.Errorf("it is dated %s; check the cluster's clock", text.Time(list.ThisUpdate))
	case len(list.Raw) > len(list.Signature)+crlBytes+entryBytes*len(entries):
		return fmt.Errorf("it has %d bytes for %d entries", len(list.Raw), len(entries))
	case !only(list.Extensions, oidAuthorityKeyID, tbs.OIDCRLNumber, tbs.OIDIssuingDistributionPoint),
		slices.ContainsFunc(entries, func(e x509.RevocationListEntry) bool { return !only(e.Extensions, oidReasonCode) }):
		return errors.New("it has an unknown or repeated extension")
	}
	return nil
}

// merge returns the CRLs in have and more, with the highest number for each issuer, and whether it took one from more.
// A CRL stays until its issuer expires or its root is no longer trusted, because agents refuse an update that lowers a
// CRL's number. If fits is not nil, it is called with the set that would include a new CRL, and may refuse that CRL.
func merge(
	have, more []document.IssuerCRL, trusted func(root string) bool, now time.Time, fits func([]document.IssuerCRL) bool,
) (out []document.IssuerCRL, took bool) {
	gone := func(c document.IssuerCRL) bool { return now.After(c.Until) || !trusted(c.Root) }
	out = slices.DeleteFunc(slices.Clone(have), gone)
	for _, c := range more {
		i := slices.IndexFunc(out, func(o document.IssuerCRL) bool { return o.Issuer == c.Issuer })
		if gone(c) || (i >= 0 && !c.Supersedes(out[i])) {
			continue
		}
		next := out
		if i < 0 {
			next = append(next, c)
		} else {
			if fits != nil { // out must stay as it is if fits refuses
				next = slices.Clone(out)
			}
			c.Added = out[i].Added
			next[i] = c
		}
		if fits == nil || fits(next) {
			out = next
			took = true
		}
	}
	return out, took
}

// entriesOf counts the revoked certificates on CRLs.
func entriesOf(crls []document.IssuerCRL) int {
	return collect.Sum(crls, func(c document.IssuerCRL) int { return c.Entries })
}

// allowance returns how many entries the CRLs of server x may have: maxEntries, less what each other server uses or has
// reserved, but at least x's own reserve.
func allowance(s *document.DomainState, x *document.DownstreamServer) int {
	reserved := maxEntries / 2 / len(s.Downstream)
	left := maxEntries
	for i := range s.Downstream {
		if o := &s.Downstream[i]; o != x {
			left -= max(reserved, entriesOf(o.CRLs))
		}
	}
	return max(left, reserved)
}
