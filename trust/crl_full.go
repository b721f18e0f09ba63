package trust

import (
	"bytes"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"time"

	"golang.org/x/crypto/cryptobyte"
	"golang.org/x/crypto/cryptobyte/asn1"

	"github.com/chancery-project/chancery/trust/pki"
)

// MaxFullCRLBytes bounds the full CRLs of a set together.
const MaxFullCRLBytes = 16 << 20

// WithFull returns the set with full CRLs, which it verifies as NewCRLs does. A full CRL has the issuer and number of a
// CRL in the set, and also lists the certificates that were left out to keep that one small enough for many clients.
// Check, Lists and PEM use the full CRL in place of the smaller one; DER does not.
func (c *CRLs) WithFull(b *Bundle, ders [][]byte, issuers []*x509.Certificate, now time.Time) (*CRLs, error) {
	if len(ders) == 0 {
		return c, nil
	}
	size := 0
	for _, der := range ders {
		size += len(der)
	}
	if c == nil || len(ders) > len(c.lists) || size > MaxFullCRLBytes {
		return nil, fmt.Errorf("%d full CRLs of %d bytes; at most one for each of the %d CRLs and %d bytes are allowed",
			len(ders), size, len(c.DER()), MaxFullCRLBytes)
	}
	out := &CRLs{lists: slices.Clone(c.lists)}
	known := slices.Concat(issuers, b.All())
	for i, der := range ders {
		list, revoked, err := parseLargeCRL(der)
		if err == nil {
			err = errors.Join(checkForm(list), checkSigner(list, b, known, now))
		}
		if err != nil {
			return nil, fmt.Errorf("full CRL %d: %w", i, err)
		}
		full := compact(list)
		at := slices.IndexFunc(out.lists, func(l crl) bool {
			return l.full == nil && l.sameIssuer(&full) && l.number.Cmp(full.number) == 0
		})
		if at < 0 {
			return nil, fmt.Errorf("full CRL %d, of %q: no other CRL has its issuer and number", i, list.Issuer)
		}
		l := &out.lists[at]
		l.full = full.der
		l.revoked = revoked
		l.signed = sha256.Sum256(slices.Concat(l.signed[:], full.signed[:]))
	}
	h := sha256.New()
	h.Write(c.sum[:])
	for _, l := range out.lists {
		h.Write(l.full) // DER is self-delimiting
	}
	h.Sum(out.sum[:0])
	return out, nil
}

// FullAre reports whether the set holds just these full CRLs, in whatever order.
func (c *CRLs) FullAre(ders [][]byte) bool {
	n := 0
	for i := 0; c != nil && i < len(c.lists); i++ {
		if full := c.lists[i].full; full != nil {
			n++
			if !slices.ContainsFunc(ders, func(der []byte) bool { return bytes.Equal(der, full) }) {
				return false
			}
		}
	}
	return n == len(ders)
}

// parseLargeCRL returns a CRL without its entries, and separately the entries, sorted by serial.
// x509.ParseRevocationList would take more memory for them than an agent has.
func parseLargeCRL(der []byte) (*x509.RevocationList, []revocation, error) {
	list, entries, err := pki.SplitCRL(der)
	if err != nil {
		return nil, nil, err
	}
	const entryBytes = 39 // with a serial of 20 bytes and no reason
	revoked := make([]revocation, 0, len(entries)/entryBytes)
	serial := new(big.Int)
	for !entries.Empty() {
		r, ok := readCRLEntry(&entries, serial)
		if !ok {
			return nil, nil, fmt.Errorf("entry %d is malformed, or has an extension other than a reason", len(revoked))
		}
		revoked = append(revoked, r)
	}
	slices.SortFunc(revoked, func(a, b revocation) int { return a.compare(b.serial) })
	return list, revoked, nil
}

// reasonPrefix is the encoding of entry extensions that hold only a reason code, up to the code.
var reasonPrefix = []byte{0x30, 0x0c, 0x30, 0x0a, 0x06, 0x03, 0x55, 0x1d, 0x15, 0x04, 0x03, 0x0a, 0x01}

// readCRLEntry reads one entry of revokedCertificates (RFC 5280 section 5.1.2.6). It fails for any extension but a
// reason code. serial is scratch space, which saves an allocation for each entry.
func readCRLEntry(entries *cryptobyte.String, serial *big.Int) (r revocation, ok bool) {
	var entry cryptobyte.String
	var at time.Time
	if !entries.ReadASN1(&entry, asn1.SEQUENCE) || !entry.ReadASN1Integer(serial) {
		return r, false
	}
	if entry.PeekASN1Tag(asn1.UTCTime) {
		ok = entry.ReadASN1UTCTime(&at)
	} else {
		ok = entry.ReadASN1GeneralizedTime(&at)
	}
	if code, found := bytes.CutPrefix(entry, reasonPrefix); found && len(code) == 1 {
		r.reason = code[0]
		entry = nil
	}
	r.time = at.Unix()
	if ok {
		r.serial, ok = serialOf(serial)
	}
	return r, ok && entry.Empty()
}
