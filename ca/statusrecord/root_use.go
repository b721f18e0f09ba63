package statusrecord

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// This file counts, across all replicas, the consumers that may not use the newest roots.

const (
	maxTallyNames = 3
	maxTallyAge   = 3 * HeartbeatInterval // an older record no longer describes its replica's consumers
)

// Tally counts consumers, and names the first of them.
type Tally struct {
	Count int
	Names []string // sorted, each on one line
}

// Add counts n more consumers, some of which have the given names.
func (t *Tally) Add(n int, names ...string) {
	t.Count += n
	for _, name := range names {
		if at, has := slices.BinarySearch(t.Names, name); !has && at < maxTallyNames {
			t.Names = slices.Insert(t.Names[:min(len(t.Names), maxTallyNames-1)], at, name)
		}
	}
}

// String lists the names, and counts the other consumers.
func (t Tally) String() string {
	names := strings.Join(t.Names, "; ")
	if more := t.Count - len(t.Names); more > 0 {
		return fmt.Sprintf("%s; and %d more", names, more)
	}
	return names
}

// Record returns the form in Evidence: the count and the names that fit, each on one line.
func (t Tally) Record() string {
	record := strconv.Itoa(t.Count)
	for _, name := range t.Names {
		if len(record)+1+len(name) <= MaxWhy {
			record += "\n" + name
		}
	}
	return record
}

// addRecord adds a tally in the form of Record, such as "5\nweb\ndb".
func (t *Tally) addRecord(record string) {
	lines := strings.Split(record, "\n")
	n, _ := strconv.Atoi(lines[0]) // 0 for an empty record
	for _, name := range lines[1:] {
		if slices.Contains(t.Names, name) { // another replica has counted it
			n--
		}
	}
	t.Add(n, lines[1:]...)
}

// RootUse says which consumers may not use the newest roots. One that several replicas have served may count at each.
type RootUse struct {
	Stale      Tally    // known to keep their old roots
	Unverified Tally    // neither proven to use them, nor a proxy that has acknowledged over SDS; includes Stale
	Unknown    []string // the live replicas whose consumers may be missing from both
	// MayBeStale is set with Stale, and while the unexpired last report of an absent agent names such a consumer.
	MayBeStale bool

	unread      Tally
	mayBeUnread bool // like MayBeStale
}

// Unread returns the consumers that seem to keep their old roots, judging by access times. They are not in Stale,
// because a read through a read-only mount changes no access time.
func (u *RootUse) Unread() *Tally { return &u.unread }

// Suspected reports whether any consumer is known or guessed to keep its old roots.
func (u *RootUse) Suspected() bool { return u.MayBeStale || u.mayBeUnread || u.unread.Count > 0 }

// SetUnread records the replica's part of RootUse.Unread.
func (e *Evidence) SetUnread(t Tally) { e.unread = t.Record() }

// RootUseOf sums the status records of the live replicas. It needs no rotation.
func RootUseOf(live []document.LogState, records []Record, now time.Time) (u RootUse) {
	for at, l := range live {
		if slices.ContainsFunc(live[:at], func(o document.LogState) bool { return o.Replica == l.Replica }) {
			continue
		}
		var record Record
		if i := slices.IndexFunc(records, func(n Record) bool { return n.Replica == l.Replica }); i >= 0 {
			record = records[i]
		}
		u.Stale.addRecord(record.Evidence.Stale)
		u.MayBeStale = u.MayBeStale || record.Evidence.Stale != ""
		u.unread.addRecord(record.Evidence.unread)
		u.mayBeUnread = u.mayBeUnread || record.Evidence.unread != ""
		u.Unverified.addRecord(cmp.Or(record.Evidence.Unverified, record.Evidence.Stale, record.Evidence.unread))
		if record.Evidence.Unverified == "" || now.Sub(record.Seen) > maxTallyAge || now.Before(record.Evidence.Lost) {
			u.Unknown = append(u.Unknown, l.Replica)
		}
	}
	return u
}
