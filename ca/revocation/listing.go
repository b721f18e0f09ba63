package revocation

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"io"
	"math/big"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
)

// listing is the content of the CRLs of one number.
type listing struct {
	document.CRL
	entries []entry // by serial
	more    []entry // by serial: those beyond MaxEntries, which only the full CRLs list
	sum     string  // hash of the entries; see document.CRL.Content
	union   uint64  // the collector.unions that it was computed from

	overflow   gaps        // revoked certificates that do not fit
	predicates *Predicates // that overflow refers to
	frees      time.Time   // when the first certificate can leave, if some do not fit
}

// entry is a certificate as a CRL lists it.
type entry struct {
	serial, issuer string // hex and ID; an empty issuer means any
	reason         int
	time           time.Time
	revocation     int // its index
}

// entriesOf returns the entries of an issuer's CRL. A serial that is in no log is listed for every issuer.
func entriesOf(issuer string, lists ...[]entry) (out []entry) {
	for _, list := range lists {
		for _, e := range list {
			if e.issuer == issuer || e.issuer == "" {
				out = append(out, e)
			}
		}
	}
	return out
}

// fewer returns at most n entries, with an equal share for each revocation. It keeps them sorted by serial.
func fewer(entries []entry, n int) []entry {
	if len(entries) <= n {
		return entries
	}
	list := make([]Certificate, len(entries))
	for i, e := range entries {
		list[i] = Certificate{Serial: e.serial, Revocation: e.revocation}
	}
	keep := collect.Set(inFairOrder(list)[:n], func(c Certificate) string { return c.Serial })
	return slices.DeleteFunc(slices.Clone(entries), func(e entry) bool { return !keep[e.serial] })
}

// newListing computes the entries of the CRLs that c describes, from all revoked certificates.
//
// All replicas must sign the same content under one number, and the document records only its hash, c.Content. The
// order that decides who gets the room, and the hashed text, are therefore part of the protocol between replicas.
func newListing(c document.CRL, all map[string]Certificate, loaded *loadedDocument, limits crlLimits) *listing {
	list := make([]Certificate, 0, len(all))
	for _, x := range all {
		if !x.gone(c.Time) {
			list = append(list, x)
		}
	}
	ofAnotherRevocation := func(x Certificate) bool { return x.Revocation != list[0].Revocation }
	switch {
	case len(list) <= limits.maxEntries: // all fit, so the order does not matter
	case slices.ContainsFunc(list, ofAnotherRevocation):
		list = inFairOrder(list)
	default:
		slices.SortFunc(list, func(a, b Certificate) int { return cmp.Compare(a.Serial, b.Serial) })
	}
	return listingFrom(c, list, loaded, limits)
}

// listingFrom fills the CRLs from the front of a list, which it reorders.
func listingFrom(c document.CRL, list []Certificate, loaded *loadedDocument, limits crlLimits) *listing {
	h := sha256.New()
	fmt.Fprintln(h, "chancery CRL content 2")
	l := &listing{CRL: c, predicates: loaded.predicates}
	fit := min(len(list), limits.maxEntries)
	l.entries = hashEntries(list[:fit], l.predicates, c.Time, true, h)
	if fit < len(list) {
		// A reason would add a third to an entry's size, and more to a proxy's memory.
		fit = min(len(list), limits.maxFull)
		l.more = hashEntries(list[limits.maxEntries:fit], l.predicates, c.Time, false, h)
	}
	l.sum = hex.EncodeToString(h.Sum(nil))
	if fit < len(list) {
		first := slices.MinFunc(list, func(a, b Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
		l.frees = first.NotAfter.Add(expiryGrace)
		l.overflow = l.overflow.add(slices.DeleteFunc(list[fit:], func(x Certificate) bool {
			return loaded.issuers.removed(x.Issuer)
		}))
	}
	return l
}

// hashEntries sorts a list by serial, returns its entries in a CRL of the time at, and writes them to the hash h.
func hashEntries(list []Certificate, p *Predicates, at time.Time, reasons bool, h io.Writer) []entry {
	slices.SortFunc(list, func(a, b Certificate) int { return cmp.Compare(a.Serial, b.Serial) })
	out := make([]entry, len(list))
	for i, x := range list {
		r := &p.All[x.Revocation]
		e := entry{
			serial: x.Serial, issuer: x.Issuer, time: r.Time.UTC().Truncate(time.Second), revocation: x.Revocation,
		}
		if reasons {
			e.reason = r.Reason
		}
		e.time = clock.Earlier(e.time, at) // a clock that was ahead may have set it
		out[i] = e
		fmt.Fprintln(h, e.serial, e.issuer, e.reason, e.time.Unix())
	}
	return out
}

// refillable reports whether a new number would list certificates that did not fit.
func (l *listing) refillable(now time.Time) bool {
	return len(l.overflow) > 0 && now.After(l.frees) && now.Sub(l.Time) >= refillEvery
}

// misdates reports whether an entry would get a later revocation time from a new number, and some revocation is held
// (see document.Revocation.Held). The times matter only then, because they tell other CAs whether all entries are held.
func (l *listing) misdates(now time.Time) bool {
	all := l.predicates.All
	return slices.ContainsFunc(l.entries, func(e entry) bool {
		revoked := all[e.revocation].Time.Truncate(time.Second)
		return revoked.After(e.time) && !revoked.After(now)
	}) && slices.ContainsFunc(all, func(r document.Revocation) bool { return r.Held() })
}

// request returns the request for an empty CRL with the listing's number and times.
func (l *listing) request(issuer *ca.Issuer) ca.CRLRequest {
	r := ca.CRLRequest{
		Number: new(big.Int).SetUint64(l.Number), ThisUpdate: l.Time.Add(-crlBackdate), NextUpdate: l.Until,
		Requester: audit.Requester{Method: "revocation"},
	}
	r.NextUpdate = clock.Earlier(r.NextUpdate, issuer.NotAfter())
	return r
}

// sign signs a CRL of the listing's number with the given entries.
func (l *listing) sign(ctx context.Context, s *authority.CRLSigner, entries []entry) (signed, error) {
	r := l.request(s.Issuer)
	r.Revoked = make([]x509.RevocationListEntry, 0, len(entries))
	for _, e := range entries {
		serial, err := hex.DecodeString(e.serial)
		if err != nil {
			return signed{}, fmt.Errorf("serial %q: %w", e.serial, err)
		}
		r.Revoked = append(r.Revoked, x509.RevocationListEntry{
			SerialNumber: new(big.Int).SetBytes(serial), RevocationTime: e.time, ReasonCode: e.reason,
		})
	}
	return signCRL(ctx, s.Issuer, r)
}

func signCRL(ctx context.Context, issuer *ca.Issuer, r ca.CRLRequest) (signed, error) {
	draft, err := issuer.DraftCRL(r)
	if err != nil {
		return signed{}, err
	}
	token, err := draft.Prepare()
	if err != nil {
		return signed{}, err
	}
	der, err := issuer.IssueCRL(ctx, token)
	final := !r.NextUpdate.Before(issuer.NotAfter())
	return signed{der: der, number: r.Number.Uint64(), nextUpdate: r.NextUpdate, final: final}, err
}
