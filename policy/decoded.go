package policy

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy/gateway"
)

// This file widens the rules that restrict a path, as spellings.go requires: a DENY of /admin* must also match
// /%2Fadmin. Package gateway defines the decoded forms of a path (Decoded, Resolved, Merged and Collapsed). A path that
// needs no decoding is plain, and has no forms. A twin is a copy of a clause that tests one form in place of the path
// itself.

// RestrictsDecodedPaths reports whether a policy of the set matches decoded paths, for whichever Service it is.
func (s *Set) RestrictsDecodedPaths() bool {
	return s.Mesh.Spellings(gateway.Edge{}).Paths && slices.ContainsFunc(s.Authorizations, func(a *Authorization) bool {
		return slices.ContainsFunc(a.Rules, func(r Rule) bool {
			return slices.ContainsFunc(r.AllMatches(), func(m Match) bool { return pathTestOf(m, a.Action) != nil })
		})
	})
}

// PathForm names the decoded form of the path that a match tests. It is empty for any other match.
func (m *Match) PathForm() string {
	if m.Field != FieldPath || len(m.Key) == 0 {
		return ""
	}
	return m.Key[0]
}

// withDecodedPaths returns the clauses that replace a To clause. One of an ALLOW also excludes the decoded forms of the
// paths that it excludes. One of any other action is followed by its twins.
func withDecodedPaths(c Clause, action Action) []Clause {
	if action == Allow {
		return []Clause{withExclusions(c)}
	}
	return append([]Clause{c}, twinsOf(c, action)...)
}

// withExclusions returns a clause of an ALLOW that also excludes the other spellings of the paths that it excludes.
func withExclusions(c Clause) Clause {
	out := slices.Clone(c)
	for _, m := range c {
		if t := pathTestOf(m, Allow); t != nil {
			out = append(out, t.exclusions()...)
		}
	}
	return out
}

// twinsOf returns the twins of a clause. A match that has no replacement in a twin stays there as it is.
func twinsOf(c Clause, action Action) (twins []Clause) {
	replacements := make([][maxTwins]Clause, len(c))
	for i, m := range c {
		if t := pathTestOf(m, action); t != nil {
			replacements[i] = t.replacements()
		}
	}
	for n := range maxTwins {
		var twin Clause
		differs := false
		for i, m := range c {
			if replacements[i][n] == nil {
				twin = append(twin, m)
				continue
			}
			twin = append(twin, replacements[i][n]...)
			differs = true
		}
		if differs {
			twins = append(twins, twin)
		}
	}
	return twins
}

// maxTwins counts the four forms, and the plain spelling of a value that has escapes.
const maxTwins = 5

// pathTest is what a match requires of the path.
type pathTest struct {
	values, not []Value
	at          string
	// rest is what the match requires in every form. Only a match on the header :path has that.
	rest Clause
}

// pathTestOf returns nil unless a match restricts the path. The header :path also has the query, which has no forms. So
// the test has only the part of each value that precedes the question mark.
func pathTestOf(m Match, action Action) *pathTest {
	if m.Attribute() != FieldPath {
		return nil
	}
	t := &pathTest{values: m.Values, not: m.Not, at: m.At}
	if m.Field == FieldHeader {
		rest := Match{Field: m.Field, Key: m.Key, At: m.At}
		t.values = withoutQuery(m.Values)
		if len(t.values) == 0 {
			rest.Values = m.Values
		}
		if action != Allow { // a request may be exempt by the end of its query
			rest.Not = collect.Filter(m.Not, func(v Value) bool { return v.Type == Suffix })
			m.Not = collect.Filter(m.Not, func(v Value) bool { return v.Type != Suffix })
		}
		t.not = withoutQuery(m.Not)
		if len(rest.Values)+len(rest.Not) > 0 {
			t.rest = Clause{rest}
		}
	}
	if len(t.not) == 0 && (action == Allow || len(t.values) == 0) {
		return nil
	}
	return t
}

// withoutQuery returns the paths in the values of the header :path. It omits a value that has only a query.
func withoutQuery(values []Value) (paths []Value) {
	for _, v := range values {
		path, _, hasQuery := strings.Cut(v.Text, "?")
		if hasQuery && v.Type == Prefix {
			v.Type = Exact
		}
		v.Text = path
		if path != "" || v.Type == Present {
			paths = append(paths, v)
		}
	}
	return paths
}

// in returns a match on one form of the path, or on the path itself if form is empty.
func (t *pathTest) in(form string, values, not []Value) Match {
	m := Match{Field: FieldPath, Values: values, Not: not, At: t.at}
	if form != "" {
		m.Key = []string{form}
	}
	return m
}

// excludedForms returns the matches that exclude the values of not in the forms that keep dot segments.
func (t *pathTest) excludedForms() Clause {
	not := decodeValues(t.not)
	return collect.Filter(Clause{
		t.in(gateway.Decoded, nil, not.unmerged()), t.in(gateway.Merged, nil, not.narrow(gateway.Merged)),
	}, func(m Match) bool { return len(m.Not) > 0 })
}

// exclusions returns the matches that exclude the values of not in every form.
func (t *pathTest) exclusions() Clause {
	not := decodeValues(t.not)
	return append(t.excludedForms(), collect.Filter(Clause{
		t.in("", nil, plainValues(t.not)),
		t.in(gateway.Resolved, nil, not.narrow(gateway.Resolved)),
		t.in(gateway.Collapsed, nil, not.narrow(gateway.Collapsed)),
	}, func(m Match) bool { return len(m.Not) > 0 })...)
}

// replacements returns what stands for the match in each twin, or nil where none of its values has that form.
func (t *pathTest) replacements() (all [maxTwins]Clause) {
	values := decodeValues(t.values)
	if len(values) == 0 {
		values = decodedValues{{Type: Present}} // otherwise, a twin would match every path that lacks its form
	}
	not := decodeValues(t.not)
	excluded := t.excludedForms()
	for n, c := range [maxTwins]Clause{
		{t.in("", plainValues(t.values), slices.Concat(t.not, plainValues(t.not)))},
		append(Clause{t.in(gateway.Decoded, values.unmerged(), nil)}, excluded...),
		append(Clause{t.in(gateway.Merged, values.narrow(gateway.Merged), nil)}, excluded...),
		{t.in(gateway.Resolved, values.narrow(gateway.Resolved), not.in(gateway.Resolved))},
		{t.in(gateway.Collapsed, values.narrow(gateway.Collapsed), not.in(gateway.Collapsed))},
	} {
		if len(c[0].Values) > 0 {
			all[n] = append(c, t.rest...)
		}
	}
	return all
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
