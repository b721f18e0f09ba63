package revocation

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/lib/clock"
)

// listing is the content of the CRLs of one number.
type listing struct {
	document.CRL
	entries []entry // by serial
	more    []entry // by serial: those beyond MaxEntries, which only the full CRLs list
	sum     string
	union   uint64 // the Manager.unions that it was computed from

	overflow   gaps        // revoked certificates that do not fit
	predicates *Predicates // that overflow refers to
	frees      time.Time   // when the first certificate can leave, if some do not fit
	// oldestFirst is set if the earliest revocations have all the room: an older release took the number, or they
	// filled the CRLs before there were others.
	oldestFirst bool
	// short is set if more was left out, because an older release took the number or may have to reproduce it.
	short bool
	// legacy is set if an older release took the number. Its CRLs have an issuing distribution point without a name,
	// which rustls refuses. The form is part of sum, so that all replicas sign the same content under one number.
	legacy bool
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

// fewer returns at most n entries, for which the revocations take turns. It keeps them sorted by serial.
func fewer(entries []entry, n int) []entry {
	if len(entries) <= n {
		return entries
	}
	list := make([]Certificate, len(entries))
	keep := map[string]bool{}
	for i, e := range entries {
		list[i] = Certificate{Serial: e.serial, Revocation: e.revocation}
	}
	for _, c := range inTurns(list)[:n] {
		keep[c.Serial] = true
	}
	return slices.DeleteFunc(slices.Clone(entries), func(e entry) bool { return !keep[e.serial] })
}

// outdated returns the live replicas that can read neither packed lists nor a listing beyond MaxEntries. One without a
// known status record does not count, or each start of a replica would take certificates off the CRLs. An older one
// writes its record before it takes a CRL number. Caller holds mu.
func (m *Manager) outdated(doc *authority.Document) (names []string) {
	for _, l := range m.others(doc) {
		if n := m.peers.statusOf(l); l.DeclaredDead == nil && n != nil && n.Format < board.PackedFormat {
			names = append(names, nameOf(l))
		}
	}
	return names
}

// limit returns how many certificates the CRLs can list. Caller holds mu.
func (m *Manager) limit(doc *authority.Document) int {
	if len(m.outdated(doc)) > 0 {
		return m.maxEntries
	}
	return m.maxFull
}

// upgraded reports whether the CRLs can list more than MaxEntries. Caller holds mu.
func (m *Manager) upgraded(doc *authority.Document) bool { return m.limit(doc) > m.maxEntries }

// mayUseNewForms reports whether the CRLs that c describes may be full, or have their entries in turns. A number that
// is taken may have any form. A new one gets only a form that every replica can reproduce. Caller holds mu.
func (m *Manager) mayUseNewForms(doc *authority.Document, c document.CRL) bool {
	taken := c.Content != ""
	return taken || m.upgraded(doc)
}

// reproduces reports whether the listing has the content that the document records for its number.
func (l *listing) reproduces() bool { return l.sum == l.Content }

// listingOf computes the entries of the CRLs that c describes. Caller holds mu.
//
// All replicas must sign the same content under one number, whichever release took it. The document records only the
// hash of that content, c.Content, which is empty for a new number. So the form of a number that is taken is found by
// computing each form until one has that hash. A form is an order, which decides who gets the room, and a layout:
//
//	Order         A new number has it if
//	in turns      several revocations compete for the room, and all replicas are upgraded
//	oldest first  otherwise; it is the only order up to 0.3.0
//
// listingFrom selects the layout.
func (m *Manager) listingOf(doc *authority.Document, c document.CRL) *listing {
	all := m.union(doc)
	list := make([]Certificate, 0, len(all))
	for _, x := range all {
		if !x.gone(c.Time) {
			list = append(list, x)
		}
	}
	if len(list) <= m.maxEntries { // all fit, so the order does not matter
		return m.listingFrom(doc, c, list)
	}
	// With a single revocation the old order is fair too, and replicas of both releases agree on it.
	compete := slices.ContainsFunc(list, func(x Certificate) bool { return x.Revocation != list[0].Revocation })
	if compete && m.mayUseNewForms(doc, c) {
		isNew := c.Content == ""
		if l := m.listingFrom(doc, c, inTurns(list)); isNew || l.reproduces() {
			return l
		}
	}
	slices.SortFunc(list, func(a, b Certificate) int {
		return cmp.Or(cmp.Compare(a.Revocation, b.Revocation), cmp.Compare(a.Serial, b.Serial))
	})
	l := m.listingFrom(doc, c, list)
	l.oldestFirst = compete
	return l
}

// listingFrom fills the CRLs from the front of a list, which it reorders. It takes the first layout that applies.
// Caller holds mu.
//
//	Layout   Lists at most  Applies if
//	legacy   maxEntries     it has the hash c.Content
//	current  maxEntries     it has that hash, all certificates fit, or the number cannot have a new form
//	full     maxFull        otherwise
func (m *Manager) listingFrom(doc *authority.Document, c document.CRL, list []Certificate) *listing {
	current := sha256.New()
	legacy := sha256.New()
	fmt.Fprintln(current, "chancery CRL content 2")
	fmt.Fprintln(legacy, "chancery CRL content 1")
	l := &listing{CRL: c, union: m.unions, predicates: m.predicates, short: len(list) > m.maxEntries}
	fit := min(len(list), m.maxEntries)
	l.entries = m.hashEntries(list[:fit], c.Time, true, io.MultiWriter(current, legacy))
	l.sum = hex.EncodeToString(current.Sum(nil))
	switch {
	case hex.EncodeToString(legacy.Sum(nil)) == c.Content:
		l.sum = c.Content
		l.legacy = true
	case l.reproduces() || !l.short || !m.mayUseNewForms(doc, c): // current
	default: // full
		// A reason would add a third to an entry's size, and more to a proxy's memory.
		fit = min(len(list), m.maxFull)
		l.more = m.hashEntries(list[m.maxEntries:fit], c.Time, false, current)
		l.sum = hex.EncodeToString(current.Sum(nil))
		l.short = false
	}
	if fit < len(list) {
		first := slices.MinFunc(list, func(a, b Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
		l.frees = first.NotAfter.Add(expiryGrace)
		l.overflow = l.overflow.add(slices.DeleteFunc(list[fit:], func(x Certificate) bool {
			return m.issuers.removed(x.Issuer)
		}))
	}
	return l
}

// hashEntries sorts a list by serial, returns its entries in a CRL of the time at, and writes them to the hash h.
// Caller holds mu.
func (m *Manager) hashEntries(list []Certificate, at time.Time, reasons bool, h io.Writer) []entry {
	slices.SortFunc(list, func(a, b Certificate) int { return cmp.Compare(a.Serial, b.Serial) })
	out := make([]entry, len(list))
	for i, x := range list {
		r := &m.predicates.All[x.Revocation]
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

// improvable reports whether a new number would give better CRLs of the same revocations. Caller holds mu.
func (m *Manager) improvable(doc *authority.Document, now time.Time) bool {
	l := m.at
	upgraded := m.upgraded(doc)
	canListMore := l.short && upgraded
	canLeaveLegacy := l.legacy && now.Sub(m.numbers.took) >= upgradeEvery
	canTakeTurns := l.oldestFirst && upgraded && now.Sub(m.numbers.reordered) >= upgradeEvery
	canRefill := len(l.overflow) > 0 && now.After(l.frees) && now.Sub(l.Time) >= refillEvery
	return canListMore || canLeaveLegacy || canTakeTurns || canRefill
}

// untilUpgraded completes a sentence about a limit that outdated replicas cause. Caller holds mu.
func (m *Manager) untilUpgraded(doc *authority.Document) string {
	if names := m.outdated(doc); len(names) > 0 {
		return fmt.Sprintf(" until replica %s is upgraded or forgotten", strings.Join(names, ", "))
	}
	return ""
}
