package backup

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// State is a document with its entries inline.
type State struct {
	*document.Document
	Name    string // for messages, such as "the stored state"
	Partial bool   // its machines and registrations could not be read
}

// pair is what a rule compares: the result of a restore, which begins as a copy of the backup, and another state that
// the result replaces.
type pair struct {
	*outcome
	d        *document.Document // the result; keep rules change it
	other    State
	relation Relation // of other to the backup
	now      time.Time

	// The fields below are set for one trust domain, unless the rule is for the document.
	name      string                // the key of the trust domain in Document.Domains
	s, theirs *document.DomainState // its state in d, and in other
	related   bool                  // both have the same bundle key, or one's has replaced the other's
	recovered bool                  // other has recovered from a theft of the keys of s
	// s has recovered from a theft of the keys of other, whose grants may be the thief's
	stolen   bool
	reversed bool // takeCompromised has swapped the roles, so theirs is the backup's state
}

// outcome collects what the rules report.
type outcome struct {
	kept []string // descriptions of what was carried over
	lost []Loss
	err  error
	// noReturn is set if d may be later than other. What only d has may then be new, and is not reported as brought
	// back.
	noReturn bool
}

// keep adds a description of something that the result has taken from the other state.
func (o *outcome) keep(format string, args ...any) {
	o.kept = append(o.kept, fmt.Sprintf(format, args...))
}

// apply calls f for each rule: once if the rule is for the document, and otherwise for each trust domain of both
// states.
func (p pair) apply(f func(*rule, *pair)) {
	var domains []*pair
	for _, name := range slices.Sorted(maps.Keys(p.d.Domains)) {
		if p.other.Domains[name] != nil {
			domains = append(domains, p.in(name))
		}
	}
	for _, r := range table() {
		if r.of == ofDocument {
			f(&r, &p)
			continue
		}
		for _, domain := range domains {
			f(&r, domain)
		}
	}
}

// in returns the pair for a trust domain that both states have.
func (p pair) in(name string) *pair {
	p.name = name
	p.s = p.d.Domains[name]
	p.theirs = p.other.Domains[name]
	p.recovered = predatesRecovery(p.d, p.other.Document, name)
	p.stolen = predatesRecovery(p.other.Document, p.d, name)
	p.related = p.s.BundleKey == nil || p.s.SharesBundleKey(p.theirs) || recoveredSince(p.d, p.other.Document, name)
	return &p
}

// grants reports whether the result may take keys and permissions from the other state. It may if that state is of the
// same CA, was not stolen, and is not older than the backup.
func (p *pair) grants() bool { return p.related && !p.stolen && !p.relation.Precedes() }

// Merge returns the backup base as the first version of a new epoch, above the version seen and above all the other
// states. The result also has what the rules of the table keep from those states, and kept describes that. Merge
// changes none of its arguments.
func Merge(
	base *document.Document, seen uint64, by document.Import, others ...State,
) (next *document.Document, kept []string, err error) {
	merged := base.Clone()
	out := new(outcome)
	for _, other := range others {
		seen = max(seen, other.Version)
		relation := Compare(other.Document, base)
		other.Document = other.Clone() // the result may share its parts
		pair{outcome: out, d: merged, other: other, relation: relation, now: by.Time}.apply(func(r *rule, p *pair) {
			if r.keep != nil && p.err == nil {
				r.keep(p)
			}
		})
	}
	if out.err != nil {
		return nil, nil, out.err
	}
	for _, r := range table() {
		if r.settle != nil {
			r.settle(merged, others, by.Time)
		}
	}
	if next, err = merged.ReissueBy(seen, by); err != nil {
		return nil, nil, err
	}
	for _, other := range others {
		next.RecordIssuers(other.Document)
	}
	next.RecordIssuers(base)
	for name, state := range next.Domains {
		had := revocationsByID(base.Domains[name])
		for i := range state.Revocations {
			if r := &state.Revocations[i]; had[r.ID] == nil { // every replica must search its log for it
				r.Version = next.Version
			}
		}
	}
	return next, out.kept, nil
}

// VersionAt returns a version whose epoch, the bits above the low 32, is the number of minutes since 2026. Agents and
// surviving volumes may have seen an earlier restore that the backup predates. If nothing remembers that restore, only
// the clock orders the two.
func VersionAt(now time.Time) uint64 {
	return uint64(max(0, now.Sub(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC))/time.Minute)) << 32
}

// VersionFor returns the version above which an export is restored; version and exported are the export's. That is
// usually VersionAt(now). If a wrong clock has put the export's version into the future, the minutes since the export
// are added to that version instead. Otherwise all restores of the export would get the same version.
func VersionFor(version uint64, exported, now time.Time) uint64 {
	if version < VersionAt(exported.Add(3*time.Minute)) { // each restore is a minute ahead
		return VersionAt(now)
	}
	return VersionAt(now) + version - VersionAt(exported)
}
