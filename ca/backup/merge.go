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

// pair is what a rule compares: the result of a restore, and another state.
type pair struct {
	*outcome
	d        *document.Document
	other    State
	relation Relation // of other to the backup
	now      time.Time

	// The fields below are set for one trust domain, unless the rule is for the document.
	name      string
	s, theirs *document.DomainState
	related   bool // both have the same bundle key, or one's has replaced the other's
	recovered bool // other has recovered from a theft of the keys of s
	stolen    bool // s has recovered from a theft of the keys of other, whose grants may be the thief's
	reversed  bool // s has taken the place of the backup's state, which is theirs
}

// outcome collects what the rules report.
type outcome struct {
	kept     []string
	lost     []Loss
	err      error
	noReturn bool // d may be later than other, so what only d has may be new
}

func (o *outcome) keep(format string, args ...any) {
	o.kept = append(o.kept, fmt.Sprintf(format, args...))
}

// apply calls f for each rule: once if that is for the document, and otherwise for each trust domain of both states.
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

// grants reports whether the result may take keys and permissions from the other state.
func (p *pair) grants() bool { return p.related && !p.stolen && !p.relation.Precedes() }

// Merge returns base as the first version of a new epoch, above seen and all the states. The result also has what the
// table keeps of the others, which kept describes. Merge changes none of its arguments.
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

// VersionAt returns a version whose epoch counts minutes. Agents and surviving volumes may have seen an earlier restore
// that the backup predates. If nothing remembers that restore, only the clock orders the two.
func VersionAt(now time.Time) uint64 {
	return uint64(max(0, now.Sub(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC))/time.Minute)) << 32
}

// VersionFor is VersionAt for the restore of an export. If a wrong clock has put the export's version into the future,
// the minutes count from there. Otherwise all its restores would get the same version.
func VersionFor(version uint64, exported, now time.Time) uint64 {
	if version < VersionAt(exported.Add(3*time.Minute)) { // each restore is a minute ahead
		return VersionAt(now)
	}
	return VersionAt(now) + version - VersionAt(exported)
}
