package trust

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"crypto/x509"
	"encoding/asn1"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"time"

	"github.com/chancery-project/chancery/trust/pki"
)

// Bounds of a set of CRLs.
const (
	// MaxIssuerCRLs limits the CRLs, and the certificates of their issuers.
	MaxIssuerCRLs = 1000
	MaxCRLs       = 100     // of one CA, or of roots
	MaxCRLBytes   = 4 << 20 // of all CRLs together
)

// crlMargin is how long before nextUpdate a CRL is treated as expired, which leaves time to withdraw it.
const crlMargin = time.Minute

// CRLs are the certificate revocation lists of one trust domain, one full CRL for each issuer. They are immutable: a
// change makes a new set. A nil set is an empty one.
type CRLs struct {
	lists []crl             // in the order of their issuers
	sum   [sha256.Size]byte // hash of lists, by which sets are compared
	roots []crl             // the CRLs of the roots; not part of sum
}

// crl is one issuer's verified CRL, reduced to what lookups need.
type crl struct {
	der []byte
	// A larger version with further entries, or nil; revoked is then from it, and signed covers both.
	full       []byte
	shorter    [2]shorterCRL     // versions with fewer entries; see WithShorter
	signed     [sha256.Size]byte // hash of what the signature is over
	signer     [sha256.Size]byte // hash of the issuer's certificate, whose chain was verified
	name       []byte            // of the issuer, DER
	keyID      []byte
	number     *big.Int
	thisUpdate time.Time
	nextUpdate time.Time
	revoked    []revocation // in the order of their serials
}

// revocation is one entry; there can be many, so it is small. Certificates have no serials of more than 20 bytes.
type revocation struct {
	serial [20]byte
	reason uint8
	time   int64 // Unix
}

// serialOf returns a serial with a fixed length; ok is false for one that no certificate may have.
func serialOf(n *big.Int) (serial [20]byte, ok bool) {
	if n.Sign() < 0 || n.BitLen() > 8*len(serial) {
		return serial, false
	}
	n.FillBytes(serial[:])
	return serial, true
}

func (r revocation) compare(serial [20]byte) int { return bytes.Compare(r.serial[:], serial[:]) }

var (
	oidAuthorityKeyID = asn1.ObjectIdentifier{2, 5, 29, 35}
	oidCRLNumber      = asn1.ObjectIdentifier{2, 5, 29, 20}
	oidIDP            = asn1.ObjectIdentifier{2, 5, 29, 28}

	// userCertsOnly is an issuing distribution point (RFC 5280 section 5.2.5) with only onlyContainsUserCerts set.
	userCertsOnly = []byte{0x30, 0x03, 0x81, 0x01, 0xff}
)

// NewCRLs parses CRLs in DER. Each must be a full CRL for a single issuer, signed by one of the given issuers or roots
// with a chain to a root of the bundle. One bad CRL rejects the set, because a proxy rejects every certificate of an
// issuer whose CRL it cannot verify. No CRLs yield a nil set.
func NewCRLs(b *Bundle, ders [][]byte, issuers []*x509.Certificate, now time.Time) (*CRLs, error) {
	return NextCRLs(b, nil, ders, issuers, now)
}

// NextCRLs is NewCRLs for the update that follows the bundle last, which may be nil. If the roots are the same, it
// verifies only the CRLs and issuers that last lacks. Under a parent CA, a set has hundreds, and few of them change at
// a time.
func NextCRLs(b, last *Bundle, ders [][]byte, issuers []*x509.Certificate, now time.Time) (*CRLs, error) {
	if len(ders) == 0 {
		return nil, nil
	}
	if len(ders) > MaxIssuerCRLs || len(issuers) > MaxIssuerCRLs {
		return nil, fmt.Errorf("%d CRLs of %d issuers; at most %d of each are allowed",
			len(ders), len(issuers), MaxIssuerCRLs)
	}
	size := 0
	for _, der := range ders {
		size += len(der)
	}
	if size > MaxCRLBytes {
		return nil, fmt.Errorf("CRLs of %d bytes; at most %d are allowed", size, MaxCRLBytes)
	}
	known := append(slices.Clone(issuers), b.All()...)
	c := &CRLs{}
	verified, chained := verifiedCRLs(b, last)
	for i, der := range ders {
		if l := verified[string(der)]; l != nil {
			c.lists = append(c.lists, *l)
			continue
		}
		list, err := parseVersion2(der)
		if err == nil && len(list.Raw) != len(der) { // the parser ignores trailing data
			err = fmt.Errorf("%d bytes of trailing data", len(der)-len(list.Raw))
		}
		if err != nil {
			return nil, fmt.Errorf("CRL %d: %w", i, err)
		}
		l := compact(list)
		if err = checkForm(list); err == nil {
			l.signer, err = findSigner(list, b, known, chained, now)
		}
		if err != nil {
			return nil, fmt.Errorf("CRL %d, of %q: %w", i, list.Issuer, err)
		}
		c.lists = append(c.lists, l)
	}
	slices.SortFunc(c.lists, byIssuer)
	for i, l := range c.lists {
		if i > 0 && l.sameIssuer(&c.lists[i-1]) { // proxies would take the first that they find
			return nil, fmt.Errorf("duplicate CRLs for the issuer with key %x; expected one full CRL", l.keyID)
		}
	}
	c.sum = sumOf(c.lists)
	return c, nil
}

// verifiedCRLs returns what need not be verified again for b: the CRLs of last, by their DER, and the hashes of their
// issuers' certificates. Both are nil unless b and last have the same roots.
func verifiedCRLs(b, last *Bundle) (map[string]*crl, map[[sha256.Size]byte]bool) {
	if !b.SameRoots(last) || last.FileCRLs() == nil {
		return nil, nil
	}
	lists := last.FileCRLs().lists
	out := map[string]*crl{}
	signers := map[[sha256.Size]byte]bool{}
	for i := range lists {
		signers[lists[i].signer] = true
		if l := &lists[i]; l.full == nil { // otherwise its entries are those of another CRL
			out[string(l.der)] = l
		}
	}
	return out, signers
}

// sumOf hashes a sorted list of CRLs.
func sumOf(lists []crl) [sha256.Size]byte {
	h := sha256.New()
	for _, l := range lists {
		fmt.Fprintf(h, "%d:", len(l.der))
		h.Write(l.der)
	}
	return [sha256.Size]byte(h.Sum(nil))
}

// parseVersion2 parses a CRL. For one of version 1, its error explains why proxies cannot use it.
func parseVersion2(der []byte) (*x509.RevocationList, error) {
	list, err := x509.ParseRevocationList(der)
	if err == nil {
		return list, nil
	}
	if _, other := pki.ParseAnyCRL(der); other == nil {
		err = errors.New("it has version 1, so it lacks the number and the key identifier by which agents select a " +
			"CRL; have its CA add the extensions crlNumber and authorityKeyIdentifier")
	}
	return nil, err
}

// CheckCRLForm returns why agents would refuse a CRL, whoever has signed it.
func CheckCRLForm(der []byte) error {
	list, err := parseVersion2(der)
	if err != nil {
		return err
	}
	return checkForm(list)
}

// checkForm rejects anything but a full CRL for the issuer's leaves that verifiers understand.
func checkForm(l *x509.RevocationList) error {
	switch {
	case l.Number == nil:
		return errors.New("missing CRL number (RFC 5280 section 5.2.3)")
	case len(l.AuthorityKeyId) == 0:
		return errors.New("missing authority key identifier (RFC 5280 section 5.2.1)")
	case l.NextUpdate.IsZero():
		return errors.New("missing nextUpdate (RFC 5280 section 5.1.2.5)")
	}
	for _, e := range l.Extensions {
		switch {
		case e.Id.Equal(oidAuthorityKeyID), e.Id.Equal(oidCRLNumber):
		case e.Id.Equal(oidIDP):
			if !bytes.Equal(e.Value, userCertsOnly) {
				return errors.New("issuing distribution point limits the scope; proxies need a full CRL")
			}
		case e.Critical:
			return fmt.Errorf("unsupported critical extension %s; expected a full CRL", e.Id)
		}
	}
	for _, entry := range l.RevokedCertificateEntries {
		for _, e := range entry.Extensions {
			if e.Critical {
				return fmt.Errorf("entry for serial %x has the unsupported critical extension %s",
					entry.SerialNumber.Bytes(), e.Id)
			}
		}
	}
	return nil
}

// checkSigner verifies the signature with a known issuer certificate that chains to a root. It verifies at a time
// within that certificate's validity, so the CRL of a recently expired issuer is still accepted.
func checkSigner(l *x509.RevocationList, b *Bundle, known []*x509.Certificate, now time.Time) error {
	_, err := findSigner(l, b, known, nil, now)
	return err
}

// findSigner does the work of checkSigner, and returns the hash of the signing certificate. chained has the hashes of
// certificates whose chains need not be verified again.
func findSigner(
	l *x509.RevocationList, b *Bundle, known []*x509.Certificate, chained map[[sha256.Size]byte]bool, now time.Time,
) (signer [sha256.Size]byte, _ error) {
	err := fmt.Errorf("issuer with key %x is not among the accompanying certificates", l.AuthorityKeyId)
	for i, c := range known {
		if !bytes.Equal(c.RawSubject, l.RawIssuer) || !bytes.Equal(pki.KeyID(c), l.AuthorityKeyId) {
			continue
		}
		if err = l.CheckSignatureFrom(c); err != nil {
			continue
		}
		signer = sha256.Sum256(c.Raw)
		if chained[signer] || slices.ContainsFunc(b.All(), func(r *x509.Certificate) bool { return pki.SameCA(r, c) }) {
			return signer, nil
		}
		at := now
		if at.After(c.NotAfter) {
			at = c.NotAfter
		} else if at.Before(c.NotBefore) {
			at = c.NotBefore
		}
		// Try without intermediates first: a fleet has hundreds of issuers, each signed directly by a root.
		if _, err = b.PathTo([]*x509.Certificate{c}, at); err == nil {
			return signer, nil
		}
		others := slices.Delete(slices.Clone(known), i, i+1)
		if _, err = b.PathTo(append([]*x509.Certificate{c}, others...), at); err == nil {
			return signer, nil
		}
	}
	return signer, err
}

// compact keeps what is needed of a CRL.
func compact(l *x509.RevocationList) crl {
	out := crl{
		der: bytes.Clone(l.Raw), signed: sha256.Sum256(l.RawTBSRevocationList), name: bytes.Clone(l.RawIssuer), keyID: bytes.Clone(l.AuthorityKeyId), number: l.Number,
		thisUpdate: l.ThisUpdate, nextUpdate: l.NextUpdate, revoked: make([]revocation, 0, len(l.RevokedCertificateEntries)),
	}
	for _, e := range l.RevokedCertificateEntries {
		if serial, ok := serialOf(e.SerialNumber); ok {
			out.revoked = append(out.revoked, revocation{serial, uint8(e.ReasonCode), e.RevocationTime.Unix()})
		}
	}
	slices.SortFunc(out.revoked, func(a, b revocation) int { return a.compare(b.serial) })
	return out
}

func byIssuer(x, y crl) int {
	return cmp.Or(bytes.Compare(x.name, y.name), bytes.Compare(x.keyID, y.keyID))
}

// KeepingIssuerOf returns c with the CRL that last has for a certificate's issuer, if c has CRLs but not that one.
// Otherwise it returns c.
func (c *CRLs) KeepingIssuerOf(cert *x509.Certificate, last *CRLs) *CRLs {
	kept := last.of(cert)
	if c == nil || kept == nil || c.of(cert) != nil {
		return c
	}
	next := *c
	next.lists = append(slices.Clone(c.lists), *kept)
	slices.SortFunc(next.lists, byIssuer)
	next.sum = sumOf(next.lists)
	return &next
}

func (l *crl) sameIssuer(o *crl) bool {
	return bytes.Equal(l.name, o.name) && bytes.Equal(l.keyID, o.keyID)
}

// of returns the CRL of a certificate's issuer, or nil.
func (c *CRLs) of(cert *x509.Certificate) *crl {
	if c == nil {
		return nil
	}
	for i := range c.lists {
		l := &c.lists[i]
		if bytes.Equal(l.name, cert.RawIssuer) && (len(cert.AuthorityKeyId) == 0 || bytes.Equal(l.keyID, cert.AuthorityKeyId)) {
			return l
		}
	}
	return nil
}

// Check returns an error if the certificate is on its issuer's CRL, even past nextUpdate. A certificate whose issuer
// has no CRL in the set passes, since that means the set predates the issuer.
func (c *CRLs) Check(cert *x509.Certificate) error {
	l := c.of(cert)
	r, found := l.entry(cert)
	if !found {
		return nil
	}
	return fmt.Errorf("certificate with serial %x was revoked at %s (%s) by CRL %s of its issuer",
		cert.SerialNumber.Bytes(),
		time.Unix(r.time, 0).UTC().Format(time.RFC3339), ReasonName(int(r.reason)), l.number)
}

// Lists reports whether a serial number is on the CRL of the issuer with the given subject key identifier.
func (c *CRLs) Lists(issuerKeyID []byte, serialNumber *big.Int) bool {
	serial, ok := serialOf(serialNumber)
	return ok && c != nil && slices.ContainsFunc(c.lists, func(l crl) bool {
		_, found := slices.BinarySearchFunc(l.revoked, serial, revocation.compare)
		return found && bytes.Equal(l.keyID, issuerKeyID)
	})
}

// ReasonName returns the name of a CRLReason of RFC 5280 section 5.3.1.
func ReasonName(r int) string {
	names := []string{"unspecified", "keyCompromise", "cACompromise", "affiliationChanged", "superseded", "cessationOfOperation",
		"certificateHold", "", "removeFromCRL", "privilegeWithdrawn", "aACompromise"}
	if r >= 0 && r < len(names) && names[r] != "" {
		return names[r]
	}
	return fmt.Sprintf("reason %d", r)
}

// Covers returns an error if a verifier that requires a current CRL for each leaf, as Envoy does once it has any, would
// reject an unrevoked leaf. A CRL close to its nextUpdate does not qualify, nor does a set with a CRL that is not yet
// valid.
func (c *CRLs) Covers(leaf *x509.Certificate, now time.Time) error {
	l := c.of(leaf)
	if l == nil {
		return fmt.Errorf("no CRL for the SVID's issuer, with key %x", leaf.AuthorityKeyId)
	}
	if !now.Add(crlMargin).Before(l.nextUpdate) {
		return fmt.Errorf("the CRL of the SVID's issuer expires at %s", l.nextUpdate.UTC().Format(time.RFC3339))
	}
	for i := range c.lists {
		if from := c.lists[i].thisUpdate; now.Before(from) {
			return fmt.Errorf("a CRL is not valid before %s", from.UTC().Format(time.RFC3339))
		}
	}
	return nil
}

// Older is the error for an update that would roll back CRLs or roots.
type Older struct{ what string }

// NewOlder returns an Older with the given description.
func NewOlder(what string) *Older { return &Older{what} }

// Error returns the description.
func (o *Older) Error() string { return o.what }

// Follows returns an *Older if the set would roll back a CRL of the other; CRL numbers only increase (RFC 5280 section
// 5.2.3).
func (c *CRLs) Follows(last *CRLs) error {
	if c == nil || last == nil {
		return nil
	}
	for i := range c.lists {
		for j := range last.lists {
			n := &c.lists[i]
			o := &last.lists[j]
			if n.sameIssuer(o) && n.number.Cmp(o.number) < 0 {
				return &Older{fmt.Sprintf(
					"CRL of the issuer with key %x has number %s, lower than the previous number %s",
					n.keyID, n.number, o.number)}
			}
		}
	}
	return nil
}

// Empty reports whether the CRLs list no certificate.
func (c *CRLs) Empty() bool {
	return c == nil || !slices.ContainsFunc(c.lists, func(l crl) bool { return len(l.revoked) > 0 })
}

// Equal reports whether both sets hold the same CRLs.
func (c *CRLs) Equal(o *CRLs) bool {
	return c.Sum() == o.Sum() && c.hasShorter() == o.hasShorter() &&
		slices.EqualFunc(c.RootCRLs(), o.RootCRLs(), bytes.Equal)
}

// Says reports whether both sets have identical signed contents. The signatures may differ, as when two servers signed
// them.
func (c *CRLs) Says(o *CRLs) bool {
	if c == nil || o == nil {
		return c == o
	}
	return slices.EqualFunc(c.lists, o.lists, func(a, b crl) bool { return a.signed == b.signed })
}

// Are reports whether the set holds just these CRLs, in whatever order.
func (c *CRLs) Are(ders [][]byte) bool {
	if c == nil || len(ders) != len(c.lists) {
		return len(ders) == 0 && c == nil
	}
	left := c.DER()
	for _, der := range ders {
		i := slices.IndexFunc(left, func(have []byte) bool { return bytes.Equal(have, der) })
		if i < 0 {
			return false
		}
		left = slices.Delete(left, i, i+1)
	}
	return true
}

// Sum returns a hash of the issuers' CRLs, zero for an empty set.
func (c *CRLs) Sum() [sha256.Size]byte {
	if c == nil {
		return [sha256.Size]byte{}
	}
	return c.sum
}

// Ends returns each CRL's nextUpdate by the issuer's key identifier, in hex.
func (c *CRLs) Ends() map[string]time.Time {
	out := map[string]time.Time{}
	if c != nil {
		for _, l := range c.lists {
			out[hex.EncodeToString(l.keyID)] = l.nextUpdate
		}
	}
	return out
}

// DER returns the CRLs in DER, in the order of their issuers. Callers must not change them.
func (c *CRLs) DER() [][]byte {
	if c == nil {
		return nil
	}
	out := make([][]byte, len(c.lists))
	for i, l := range c.lists {
		out[i] = l.der
	}
	return out
}

// PEM returns the CRLs as concatenated PEM blocks, with the full CRL of each issuer that has one.
func (c *CRLs) PEM() []byte {
	var out []byte
	for i, der := range c.DER() {
		if full := c.lists[i].full; full != nil {
			der = full
		}
		out = append(out, pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: der})...)
	}
	return out
}
