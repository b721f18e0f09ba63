package revocation

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/pki"
)

const (
	// crlLifetime is how long a CRL is valid. It exceeds any tolerable server outage.
	crlLifetime = 7 * 24 * time.Hour
	// crlBackdate allows for verifiers with slow clocks, which would reject a future CRL and with it every leaf.
	crlBackdate = time.Hour
	// MaxEntries bounds the entries of the CRLs that every client gets, so that they fit into a gRPC message of 4 MiB.
	MaxEntries = 50_000
	// MaxFullEntries bounds the entries of the full CRLs, which exist only beyond MaxEntries.
	MaxFullEntries = 300_000
	// smallEntries bounds the entries of the small CRLs, so that they fit into a ConfigMap with those of siblings.
	smallEntries = 10_000
	// tinyEntries bounds the entries of the tiny CRLs, so that a node has the memory to give each pod a copy.
	tinyEntries = 1_000
	// expiryGrace is the minimum time that an expired certificate stays on CRLs, because a verifier with a slow clock
	// would accept it. It is removed only when a CRL is signed anyway; otherwise a mass revocation would push megabytes
	// to every agent each minute.
	expiryGrace = crlBackdate
	// missingCRLTimeout is how long one issuer may lack a CRL before all CRLs are withdrawn. Until then agents keep
	// theirs, so a brief key store outage does not disable revocation.
	missingCRLTimeout = 15 * time.Minute
)

// crlLimits has the sizes of CRLs: smallEntries, MaxEntries and MaxFullEntries, which tests lower.
type crlLimits struct{ maxSmall, maxEntries, maxFull int }

// issuerCRLs signs one CRL for each issuer, from a listing. A CRL with many entries exists in up to four sizes (tiny,
// small, normal and full), because its destinations have different limits.
type issuerCRLs struct {
	config *Config
	limits *crlLimits

	last         map[string]signed // by keyOf
	missingSince time.Time         // since when an issuer lacks a required CRL; zero if none does
	stale        []string          // issuers whose stored CRL lacked entries in the last round
}

// signed is the last CRL of an issuer.
type signed struct {
	der        []byte
	full       []byte    // the same with the entries beyond MaxEntries; nil if the issuer has none
	small      []byte    // the same with only its part of smallEntries; nil if no entry is left out
	tiny       []byte    // likewise for tinyEntries
	number     uint64    // the CRL number, which all issuers share
	nextUpdate time.Time // of the CRL
	final      bool      // it expires with its issuer, so no later CRL can last longer
}

// round is one pass over the CRLs of all issuers.
type round struct {
	listing *listing // what the CRLs should list
	now     time.Time
	last    map[string]signed // by keyOf
	keep    map[string][]byte // the CRLs to store in the document, by issuer ID
	lists   [][]byte          // the CRLs to publish
	off     []string          // issuers that cannot have a CRL
	stale   []string          // issuers whose stored CRL lacks entries
	failed  []error           // signing errors of issuers whose previous CRL is still valid
	missing []error           // signing errors of issuers without a valid CRL
}

// keyOf identifies an issuer as verifiers do: by name and key.
func keyOf(s *authority.CRLSigner) string { return s.ID + " " + string(s.Chain[0].RawSubject) }

// signerExpired reports whether an issuer has expired, and with it all of its leaves.
func signerExpired(s *authority.CRLSigner, now time.Time) bool {
	return s.Issuer != nil && now.After(s.Issuer.NotAfter())
}

// update returns the CRL of each signer, and signs those that do not have the current number yet. If an issuer cannot
// have a CRL at all, it returns none, and off says why. If signing fails for an issuer whose last CRL is still valid,
// that CRL stays in effect, late explains why, and the other issuers proceed.
func (c *issuerCRLs) update(
	ctx context.Context, l *listing, signers []authority.CRLSigner, now time.Time,
) (lists [][]byte, off []string, late, err error) {
	r := &round{listing: l, now: now, last: map[string]signed{}, keep: map[string][]byte{}}
	for i := range signers {
		if s := &signers[i]; !signerExpired(s, now) {
			c.add(ctx, r, s)
		}
	}
	c.stale = r.stale
	c.last = r.last
	if err := c.config.Authority.CRLs.Keep(ctx, r.keep); err != nil {
		for key := range r.last { // so that they are stored next time
			if _, ok := r.keep[key[:strings.IndexByte(key, ' ')]]; ok {
				delete(c.last, key)
			}
		}
		return nil, nil, nil, fmt.Errorf("storing CRLs: %w", err)
	}
	if len(r.missing) == 0 {
		c.missingSince = time.Time{}
	} else {
		if c.missingSince.IsZero() {
			c.missingSince = now
		}
		why := errors.Join(r.missing...)
		if now.Sub(c.missingSince) < missingCRLTimeout { // agents keep their CRLs
			return nil, nil, nil, why
		}
		r.off = append(r.off, fmt.Sprintf(
			"%v. Until that is fixed no CRL is published, because verifiers would reject all certificates of that "+
				"issuer; a revocation only prevents renewal", why))
		r.failed = append(r.failed, r.missing...)
	}
	if len(r.off) > 0 {
		r.lists = nil
	}
	return r.lists, r.off, errors.Join(r.failed...), nil
}

// add adds the CRL of one issuer to a round.
func (c *issuerCRLs) add(ctx context.Context, r *round, s *authority.CRLSigner) {
	key := keyOf(s)
	have, ok := c.last[key]
	use := func(x signed) {
		r.last[key] = x
		r.lists = append(r.lists, x.der)
	}
	if ok && have.number == r.listing.Number {
		use(have)
		return
	}
	// Without the issuer's key, its CRL in the document may do. If that lacks entries and the key may open later, this
	// counts as a signing failure below.
	if s.Issuer == nil {
		x, lacks, found := stored(s, entriesOf(s.ID, r.listing.entries, r.listing.more), r.now)
		if found && (!ok || have.number <= x.number) { // another replica may have signed it
			have = x
			ok = true
		}
		switch {
		case found && lacks > 0 && !s.Retry:
			r.stale = append(r.stale, fmt.Sprintf(
				"issuer %s: %v. Its last CRL stays in effect and lacks %s, whose revocation only prevents renewal",
				s.ID, s.Why, text.Count(lacks, "revoked certificate")))
			fallthrough
		case found && lacks == 0:
			use(have)
			return
		case !s.Retry:
			r.off = append(r.off, fmt.Sprintf(
				"issuer %s cannot sign CRLs: %v. Until its certificates have expired, by %s at the latest, no CRL is "+
					"published, because verifiers would reject all of them; a revocation only prevents renewal",
				s.ID, s.Why, text.Time(s.NotAfter)))
			return
		}
	}
	err := s.Why
	if s.Issuer != nil {
		var x signed
		if x, err = c.sign(ctx, r.listing, s); err == nil {
			if s.KeepCRL {
				r.keep[s.ID] = c.storable(x)
			}
			use(x)
			return
		}
	}
	err = fmt.Errorf("signing the CRL of issuer %s: %w", s.ID, err)
	if !ok || !r.now.Before(have.nextUpdate) {
		r.missing = append(r.missing, err)
		return
	}
	use(have)
	r.failed = append(r.failed, fmt.Errorf("%w; its last CRL stays in effect until %s",
		err, text.Time(have.nextUpdate)))
}

// storable returns the form of a CRL that the document has room for. Workloads decide how many certificates they have,
// and a document that is filled with their entries would take no further revocation.
func (c *issuerCRLs) storable(x signed) []byte {
	if _, limit := c.config.Authority.Size(); x.small != nil && int64(len(x.der)) > limit/4 {
		return x.small
	}
	return x.der
}

// stored returns the stored CRL of an issuer whose key is gone, and how many of the entries it lacks. ok is false
// unless that CRL is the issuer's own, and valid now.
func stored(s *authority.CRLSigner, entries []entry, now time.Time) (_ signed, lacks int, ok bool) {
	if s.CRL == nil || !pki.Allows(s.Chain[0], x509.KeyUsageCRLSign) {
		return signed{}, 0, false
	}
	crl, err := x509.ParseRevocationList(s.CRL)
	if err != nil || !bytes.Equal(crl.RawIssuer, s.Chain[0].RawSubject) ||
		!bytes.Equal(crl.AuthorityKeyId, pki.KeyID(s.Chain[0])) || crl.CheckSignatureFrom(s.Chain[0]) != nil ||
		now.After(crl.NextUpdate) || now.Before(crl.ThisUpdate) || crl.Number == nil || !crl.Number.IsUint64() {
		return signed{}, 0, false
	}
	serialOf := func(e x509.RevocationListEntry) string { return hex.EncodeToString(e.SerialNumber.Bytes()) }
	has := collect.Set(crl.RevokedCertificateEntries, serialOf)
	lacks = collect.Count(entries, func(e entry) bool { return !has[e.serial] })
	final := slices.ContainsFunc(s.Chain, func(c *x509.Certificate) bool { return !crl.NextUpdate.Before(c.NotAfter) })
	return signed{der: s.CRL, number: crl.Number.Uint64(), nextUpdate: crl.NextUpdate, final: final}, lacks, true
}

// sign signs an issuer's CRL for a listing, through the same steps as a certificate. All inputs come from the
// document and the status records, so every replica produces the same content.
func (c *issuerCRLs) sign(ctx context.Context, l *listing, s *authority.CRLSigner) (signed, error) {
	entries := entriesOf(s.ID, l.entries)
	x, err := l.sign(ctx, s, entries)
	if all := entriesOf(s.ID, l.entries, l.more); err == nil && len(all) > len(entries) {
		slices.SortFunc(all, func(a, b entry) int { return strings.Compare(a.serial, b.serial) })
		var full signed
		full, err = l.sign(ctx, s, all)
		x.full = full.der
	}
	shorter := func(n int) []byte {
		var short signed
		if few := entriesOf(s.ID, fewer(l.entries, n)); err == nil && len(few) < len(entries) {
			short, err = l.sign(ctx, s, few)
		}
		return short.der
	}
	x.small = shorter(c.limits.maxSmall)
	x.tiny = shorter(tinyEntries)
	return x, err
}
