package lint

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// coverIndex finds the rules that may cover a rule, without comparing every pair. A rule can be covered only by one
// whose conditions it meets too. So each way of a rule (see cover.go) is filed under just one of its conditions, the
// one that the fewest rules share. The index uses the rules as an HTTP enforcer sees them.
type coverIndex struct {
	by map[term][]int // positions of rules, sorted
	// lengths are those of the prefixes, suffixes and networks in by.
	lengths map[term][]int // by term without text
}

// term is a target, label or value that a rule requires. The zero term is one that every rule has.
type term struct {
	field policy.Field
	key   string
	kind  string // of the value
	text  string
}

// Fields and kinds of terms that are not values.
const (
	termTarget   policy.Field = "target"
	termLabel    policy.Field = "label"
	kindExcludes              = "excludes"     // text is an exact value that is excluded
	kindExcluder              = "excludes any" // all rules filed under kindExcludes
)

func newCoverIndex(rules []ready) *coverIndex {
	counts := map[term]int{}
	all := make([][][][]term, len(rules)) // by rule, way and condition
	for i := range rules {
		for _, way := range rules[i].seen[0] {
			conditions := conditionsOf(rules[i].policy.Target, way)
			all[i] = append(all[i], conditions)
			for _, t := range slices.Concat(conditions...) {
				counts[t]++
			}
		}
	}
	x := &coverIndex{by: map[term][]int{}, lengths: map[term][]int{}}
	for i, ways := range all {
		for _, conditions := range ways {
			best := []term{{}}
			least := 0
			for _, terms := range conditions {
				most := 0
				for _, t := range terms {
					most = max(most, counts[t])
				}
				if least == 0 || most < least {
					best = terms
					least = most
				}
			}
			for _, t := range best {
				x.file(t, i)
			}
		}
	}
	return x
}

// file adds a rule under a term, and records what lookups of wider values need to find it.
func (x *coverIndex) file(t term, rule int) {
	if list := x.by[t]; len(list) == 0 || list[len(list)-1] != rule {
		x.by[t] = append(list, rule)
	}
	switch group := (term{t.field, t.key, t.kind, ""}); t.kind {
	case kindExcludes:
		x.file(term{t.field, t.key, kindExcluder, ""}, rule)
	case policy.Prefix, policy.Suffix, policy.Network:
		x.lengths[group] = collect.AppendNew(x.lengths[group], len(t.text))
	}
}

// conditionsOf returns the conditions of a target and a way. Each condition is a list of terms, of which one must hold.
func conditionsOf(target policy.Target, way policy.Clause) [][]term {
	var out [][]term
	if target.Namespace != "" {
		out = append(out, []term{{field: termTarget, text: target.Namespace}})
	}
	for _, r := range target.Refs {
		out = append(out, []term{{field: termTarget, key: r.Kind, text: r.Name}})
	}
	for k, v := range target.Labels {
		out = append(out, []term{{field: termLabel, key: k, text: v}})
	}
	for i := range way {
		m := &way[i]
		for part := range parts(m.Field) {
			terms := collect.Map(m.Values, func(v policy.Value) term { return termOf(m, v, part) })
			if terms != nil {
				out = append(out, terms)
			}
		}
		for _, v := range m.Not {
			if t := termOf(m, v, 0); t.kind == policy.Exact {
				t.kind = kindExcludes
				out = append(out, []term{t})
			}
		}
	}
	return out
}

// parts returns how many parts of a field's values are compared separately.
func parts(f policy.Field) int {
	if f == policy.FieldRequestPrincipal {
		return 2
	}
	return 1
}

// termOf returns the term for a value of a match. For a request principal, part 0 is the issuer and part 1 the subject.
func termOf(m *policy.Match, v policy.Value, part int) term {
	t := term{field: m.Field, key: strings.Join(m.Key, "\x00")}
	if m.Field == policy.FieldRequestPrincipal {
		issuer, subject := v.RequestPrincipal()
		if v = issuer; part == 1 {
			v = subject
			t.key = "subject"
		}
	}
	t.kind = v.Type
	t.text = v.Text
	switch v.Type {
	case policy.Port:
		t.kind = policy.Exact
		t.text = v.Pattern()
	case policy.Network: // as the family and one byte per bit, so that a wider network is a prefix
		bytes := v.Net.Addr().AsSlice()
		bits := []byte{byte(len(bytes))}
		for i := range v.Net.Bits() {
			bits = append(bits, bytes[i/8]>>(7-i%8)&1)
		}
		t.text = string(bits)
	}
	return t
}

// candidates returns lists of rules that together include every rule that covers r.
func (x *coverIndex) candidates(r *ready) [][]int {
	if len(r.seen[0]) == 0 {
		return nil
	}
	out := [][]int{x.by[term{}]}
	for _, terms := range conditionsOf(r.policy.Target, nil) {
		out = append(out, x.by[terms[0]])
	}
	// A covering rule covers every way and value, so the first of each is enough.
	way := r.seen[0][0]
	for i := range way {
		m := &way[i]
		for part := 0; part < parts(m.Field) && len(m.Values) > 0; part++ {
			out = append(out, x.wider(termOf(m, m.Values[0], part))...)
		}
		for _, v := range m.Not {
			t := termOf(m, v, 0)
			if t.kind == policy.Exact {
				t.kind = kindExcludes
			} else {
				t.kind = kindExcluder
				t.text = ""
			}
			out = append(out, x.by[t])
		}
	}
	return out
}

// wider returns the rules that are filed under a value that includes t.
func (x *coverIndex) wider(t term) [][]int {
	out := [][]int{x.by[t], x.by[term{t.field, t.key, policy.Present, ""}]}
	for _, kind := range []string{policy.Prefix, policy.Suffix, policy.Network} {
		for _, n := range x.lengths[term{t.field, t.key, kind, ""}] {
			switch {
			case n > len(t.text):
			case kind == policy.Suffix:
				out = append(out, x.by[term{t.field, t.key, kind, t.text[len(t.text)-n:]}])
			default:
				out = append(out, x.by[term{t.field, t.key, kind, t.text[:n]}])
			}
		}
	}
	return out
}
