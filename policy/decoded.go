package policy

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy/gateway"
)

// This file widens the rules that restrict a path, because a client chooses freely how to spell it: a DENY of /admin*
// must also match /%2Fadmin. Package gateway defines the decoded forms of a path (Decoded, Resolved, Merged and
// Collapsed). A path that needs no decoding is plain, and has no forms. A twin is a copy of a clause that tests one
// form in place of the path itself.

// Decodes reports whether the policies of an action also match the decoded forms of a path at a workload.
func (m *Mesh) Decodes(action Action, at gateway.Edge) bool {
	return at.StrictPaths || (action == Deny && m.Compat != CompatIstio)
}

// DeniesDecodedPaths reports whether a DENY of the set matches decoded paths, for whichever Service it is.
func (s *Set) DeniesDecodedPaths() bool {
	hasPath := func(r Rule) bool {
		return slices.ContainsFunc(r.AllMatches(), func(m Match) bool { return m.Field == FieldPath })
	}
	return slices.ContainsFunc(s.Authorizations, func(a *Authorization) bool {
		return s.Mesh.Decodes(a.Action, gateway.Edge{}) && slices.ContainsFunc(a.Rules, hasPath)
	})
}

// PathForm names the decoded form of the path that a match tests. It is empty for any other match.
func (m *Match) PathForm() string {
	if m.Field != FieldPath || len(m.Key) == 0 {
		return ""
	}
	return m.Key[0]
}

// withDecodedPaths returns a rule's To clauses, widened. A clause of an ALLOW also excludes the decoded forms of its
// notPaths. A clause of any other action is followed by its twins.
func withDecodedPaths(to []Clause, action Action) (out []Clause) {
	for _, c := range to {
		i := slices.IndexFunc(c, func(m Match) bool { return m.Field == FieldPath })
		if i < 0 {
			out = append(out, c)
			continue
		}
		// in returns a match on one form of the path, or on the path itself if form is empty.
		in := func(form string, values, not []Value) Match {
			m := Match{Field: FieldPath, Values: values, Not: not, At: c[i].At}
			if form != "" {
				m.Key = []string{form}
			}
			return m
		}
		values := decodeValues(c[i].Values)
		not := decodeValues(c[i].Not)
		excluded := collect.Filter(Clause{
			in(gateway.Decoded, nil, not.unmerged()), in(gateway.Merged, nil, not.narrow(gateway.Merged)),
		}, func(m Match) bool { return len(m.Not) > 0 })
		plainNot := plainValues(c[i].Not)
		if action == Allow {
			if len(plainNot) > 0 {
				excluded = append(excluded, in("", nil, plainNot))
			}
			out = append(out, slices.Concat(c, excluded))
			continue
		}
		if len(values) == 0 {
			values = decodedValues{{Type: Present}} // otherwise, a twin would match every path that lacks its form
		}
		out = append(out, c)
		twin := func(m Match, more ...Match) {
			if len(m.Values) > 0 {
				out = append(out, slices.Concat(c[:i], Clause{m}, more, c[i+1:]))
			}
		}
		twin(in("", plainValues(c[i].Values), slices.Concat(c[i].Not, plainNot)))
		twin(in(gateway.Decoded, values.unmerged(), nil), excluded...)
		twin(in(gateway.Merged, values.narrow(gateway.Merged), nil), excluded...)
		for _, form := range []string{gateway.Resolved, gateway.Collapsed} {
			twin(in(form, values.narrow(form), not.in(form)))
		}
	}
	return out
}

// decodedValues are paths in the form gateway.Decoded.
type decodedValues []Value

func decodeValues(values []Value) decodedValues {
	return collect.Map(values, func(v Value) Value {
		v.Text = gateway.Decode(v.Text)
		if v.Type == Template {
			v.Text = operators.Replace(v.Text)
		}
		return v
	})
}

var (
	// operators restores a template's operators after decoding.
	operators = strings.NewReplacer(gateway.Decode(oneSegment), oneSegment, gateway.Decode(anySegments), anySegments)
	// filled replaces a template's operators with a letter, so that the rest can be tested like a path.
	filled = strings.NewReplacer(oneSegment, "x", anySegments, "x")
)

// in returns the values with their slashes as a form has them.
func (d decodedValues) in(form string) []Value {
	return collect.Map(d, func(v Value) Value {
		v.Text = gateway.Separate(form, v.Text)
		return v
	})
}

// narrow is like in, but leaves out the values that would match unrelated paths in the form; see gateway.Widens.
func (d decodedValues) narrow(form string) []Value {
	return decodedValues(collect.Filter(d, func(v Value) bool { return !gateway.Widens(form, v.Text) })).in(form)
}

// unmerged returns the values that narrow leaves out for gateway.Merged. They are matched in gateway.Decoded instead.
func (d decodedValues) unmerged() []Value {
	return collect.Filter(d, func(v Value) bool { return gateway.Widens(gateway.Merged, v.Text) })
}

// plainValues returns the decoded spelling of the values that have escapes and become plain without them, such as /a:b
// for /a%3Ab. A request for /a:b has no forms, so it must be matched directly.
func plainValues(values []Value) []Value {
	escaped := collect.Filter(values, func(v Value) bool { return strings.Contains(v.Text, "%") })
	return collect.Filter(decodeValues(escaped).narrow(gateway.Merged), func(v Value) bool {
		return gateway.Plain(filled.Replace(v.Text))
	})
}

// pathIn returns a form of the request's path, or "" if the path has no such form. For an empty form it returns the
// path itself.
func (f *Facts) pathIn(form string) string {
	if form == "" {
		return f.path
	}
	return f.pathForms()[form]
}

func (f *Facts) pathForms() map[string]string {
	if !f.decoded {
		f.decoded = true
		f.forms = gateway.Forms(f.path)
	}
	return f.forms
}
