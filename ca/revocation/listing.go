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
)

// listing is the content of the CRLs of one number.
type listing struct {
	document.CRL
	entries  []entry // by serial
	more     []entry // by serial: those beyond MaxEntries, which only the full CRLs list
	sum      string
	overflow int    // revoked certificates that do not fit
	union    uint64 // the Manager.unions that it was computed from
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

// outdated returns the live replicas that can read neither packed lists nor a listing beyond MaxEntries. One without a
// known status record does not count, or each start of a replica would take certificates off the CRLs. An older one
// writes its record before it takes a CRL number. Caller holds mu.
func (m *Manager) outdated(doc *authority.Document) (names []string) {
	for _, l := range m.others(doc) {
		if n := m.statusOf(l); l.DeclaredDead == nil && n != nil && n.Format < board.PackedFormat {
			names = append(names, nameOf(l))
		}
	}
	return names
}

// limit returns how many certificates the CRLs can list. Caller holds mu.
func (m *Manager) limit(doc *authority.Document) int {
	if len(m.outdated(doc)) > 0 {
		return MaxEntries
	}
	return MaxFullEntries
}

// listingOf computes the entries of the CRLs that c describes. Of the forms that they can have, it selects the one that
// matches c.Content, if any. Caller holds mu.
func (m *Manager) listingOf(doc *authority.Document, c document.CRL) *listing {
	type revoked struct {
		serial, issuer string
		revocation     int
	}
	all := m.union(doc)
	list := make([]revoked, 0, len(all))
	for _, x := range all {
		if !x.gone(c.Time) {
			list = append(list, revoked{x.Serial, x.Issuer, x.Revocation})
		}
	}
	if len(list) > MaxEntries { // the earliest revocations come first
		slices.SortFunc(list, func(a, b revoked) int {
			return cmp.Or(cmp.Compare(a.revocation, b.revocation), cmp.Compare(a.serial, b.serial))
		})
	}
	entries := func(list []revoked, reasons bool, h io.Writer) []entry {
		slices.SortFunc(list, func(a, b revoked) int { return cmp.Compare(a.serial, b.serial) })
		out := make([]entry, len(list))
		for i, x := range list {
			r := &m.predicates.All[x.revocation]
			e := entry{serial: x.serial, issuer: x.issuer, time: r.Time.UTC().Truncate(time.Second)}
			if reasons {
				e.reason = r.Reason
			}
			if e.time.After(c.Time) { // by a clock that was ahead
				e.time = c.Time
			}
			out[i] = e
			fmt.Fprintln(h, e.serial, e.issuer, e.reason, e.time.Unix())
		}
		return out
	}
	current, legacy := sha256.New(), sha256.New()
	fmt.Fprintln(current, "chancery CRL content 2")
	fmt.Fprintln(legacy, "chancery CRL content 1")
	l := &listing{CRL: c, union: m.unions, overflow: max(0, len(list)-MaxEntries), short: len(list) > MaxEntries}
	l.entries = entries(list[:min(len(list), MaxEntries)], true, io.MultiWriter(current, legacy))
	l.sum = hex.EncodeToString(current.Sum(nil))
	if hex.EncodeToString(legacy.Sum(nil)) == c.Content {
		l.sum, l.legacy = c.Content, true
	}
	if !l.short || l.sum == c.Content || c.Content == "" && m.limit(doc) == MaxEntries {
		return l
	}
	// A reason would add a third to an entry's size, and more to a proxy's memory.
	l.more = entries(list[MaxEntries:min(len(list), MaxFullEntries)], false, current)
	l.sum, l.short, l.overflow = hex.EncodeToString(current.Sum(nil)), false, l.overflow-len(l.more)
	return l
}

// untilUpgraded completes a sentence about a limit that outdated replicas cause. Caller holds mu.
func (m *Manager) untilUpgraded(doc *authority.Document) string {
	if names := m.outdated(doc); len(names) > 0 {
		return fmt.Sprintf(" until replica %s is upgraded or forgotten", strings.Join(names, ", "))
	}
	return ""
}
