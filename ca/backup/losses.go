package backup

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// This file reports what a restore undoes. In a pair p, p.d is the result of the restore, and p.other is the state that
// it replaces. The lose functions of the rules call missing, undone, returns and entryReturns.

// Loss is a change that a restore undoes.
type Loss struct {
	Text string // with the remedy
	Kind LossKind
}

// LossKind says how much a loss matters.
type LossKind int

// The kinds of losses.
const (
	OfAdmin    LossKind = iota // a change that an admin or a machine must repeat
	OfIssuer                   // something that servers or clients replace by themselves, such as an issuer
	Superseded                 // something that was removed on purpose before the backup
)

// Losses lists the changes in the state has that are undone if next replaces it. next is the result of Merge for the
// backup.
func Losses(has State, backup, next *document.Document, now time.Time) []Loss {
	return pair{outcome: new(outcome), d: next, other: has, relation: Compare(has.Document, backup), now: now}.losses()
}

// losses runs the lose function of every rule, and returns what they report.
func (p pair) losses() []Loss {
	p.apply(func(r *rule, p *pair) {
		if r.lose != nil {
			r.lose(p)
		}
	})
	return p.lost
}

// missing reports something that only the other state has. If the backup is the later state, the thing was removed on
// purpose, and needs no remedy.
func (p *pair) missing(kind LossKind, remedy, format string, args ...any) {
	if p.relation.Precedes() || kind == Superseded {
		kind = Superseded
		remedy = ", which was removed before the backup"
	}
	p.lost = append(p.lost, Loss{fmt.Sprintf(format, args...) + remedy, kind})
}

// undone reports a change that the other state has made, unless the backup is the later state.
func (p *pair) undone(kind LossKind, format string, args ...any) {
	if !p.relation.Precedes() {
		p.lost = append(p.lost, Loss{fmt.Sprintf(format, args...), kind})
	}
}

// returns reports something that only the result has, because the other state has removed it.
func (p *pair) returns(format string, args ...any) {
	if !p.noReturn {
		p.undone(OfAdmin, format, args...)
	}
}

// entryReturns reports an entry, created at the given time, that only the result has. Unless the other state descends
// from the backup, it may never have had the entry, and the text says so.
func (p *pair) entryReturns(created time.Time, format string, args ...any) {
	switch from := p.other.Imported; {
	case p.other.Partial: // its entries are unknown
	case p.relation == Later:
		p.returns(format, args...)
	case from == nil || !created.After(from.Exported): // a restored state never had what is later than its backup
		p.returns(format+", unless that state never had it", args...)
	}
}

// Texts of losses that Logged uses too.
const (
	lostMachine      = "the enrollment of machine %s"
	enrollAgain      = ": enroll it again"
	lostMachineKey   = "the key of machine %s"
	replaceKey       = ": evict it, and enroll it again"
	lostRegistration = "registration %s (%s)"
	createAgain      = ": create it again"
	lostEviction     = "the eviction of machine %s: evict it again"
	lostDeletion     = "the deletion of registration %s (%s): delete it again"
	lostRestoration  = "the restoration of %s: restore it again"
	lostBundle       = "the bundle of trust domain %s"
	importAgain      = ": import it again, unless it has an endpoint"
	lostBundleUpdate = "the update of the bundle of trust domain %s, whose earlier keys are trusted again" + importAgain
	lostMigration    = "the migration to trust domain %s: every identity gets its name in %s back, and certificates " +
		"with the new name are rejected. Migrate again, or keep the old name in policies and at federated peers"
)

// Lacks returns what a backup has and a state lacks, or "" if an export of the state may replace that backup.
func Lacks(state, backup *document.Document, now time.Time) string {
	relation := Compare(backup, state)
	switch {
	case relation == Unrelated:
		return "that backup is of another CA"
	case relation == Forked:
		return "the state does not descend from that backup"
	case backup.Version > state.Version:
		return "that backup is later"
	}
	both := pair{outcome: new(outcome), d: state, other: State{Document: backup}, relation: relation, now: now}
	both.noReturn = true
	first := ""
	both.apply(func(r *rule, p *pair) {
		if r.lacks != nil && first == "" {
			first = r.lacks(p)
		}
	})
	for _, loss := range both.losses() {
		if loss.Kind == OfAdmin {
			first = cmp.Or(first, loss.Text)
		}
	}
	if first == "" {
		return ""
	}
	return "the state lacks " + first
}

// onlyIn returns the sorted keys of a that b lacks.
func onlyIn[T any](a, b map[string]*T) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(a)), func(key string) bool { return b[key] != nil })
}

// differing returns the sorted keys whose values are in both maps, and not the same.
func differing[T any](a, b map[string]*T, same func(x, y *T) bool) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(a)), func(key string) bool {
		return b[key] == nil || same(a[key], b[key])
	})
}
