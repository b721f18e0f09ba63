package policy

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/policy/gateway"
)

// This file widens the rules that restrict a gateway, because its clients choose freely how to spell a request.

// withAnyPort makes the hosts that a match restricts match with any port.
func withAnyPort(m Match, action Action) (_ Match, changed bool) {
	restricted := &m.Values
	if action == Allow {
		restricted = &m.Not
	}
	*restricted = slices.Clip(*restricted) // the policy is shared
	for _, v := range *restricted {
		widened := map[string]string{Exact: Prefix, Suffix: gateway.Contains}[v.Type]
		if widened != "" && !strings.Contains(v.Text, ":") {
			*restricted = append(*restricted, Value{Type: widened, Text: v.Text + ":"})
			changed = true
		}
	}
	return m, changed
}

// withDecodedPaths returns a rule's operations for a gateway. Those of an ALLOW also exclude their notPaths when
// decoded. Those of any other action get twins that match a decoded form of the path, which their Key names.
func withDecodedPaths(to []Clause, action Action) (out []Clause) {
	for _, c := range to {
		i := slices.IndexFunc(c, func(m Match) bool { return m.Field == FieldPath })
		if i < 0 {
			out = append(out, c)
			continue
		}
		excluded := decodedMatches(c[i], c[i].Not)
		for j := range excluded {
			excluded[j].Not, excluded[j].Values = excluded[j].Values, excluded[j].Not
		}
		if action == Allow {
			out = append(out, slices.Concat(c, excluded))
			continue
		}
		included := c[i].Values
		if len(included) == 0 {
			included = []Value{{Type: Present}} // otherwise, a proxy without the decoded forms would match every path
		}
		out = append(out, c)
		for _, m := range decodedMatches(c[i], included) {
			out = append(out, slices.Concat(c[:i], Clause{m}, excluded, c[i+1:]))
		}
	}
	return out
}

// decodedMatches decodes some of a match's values, and returns a match for each form with which they are compared.
func decodedMatches(m Match, values []Value) (out Clause) {
	for _, v := range values {
		v.Text = gateway.Decode(v.Text)
		if v.Type == Template {
			v.Text = operators.Replace(v.Text)
		}
		var form string
		form, v.Text = gateway.FormFor(v.Text)
		i := slices.IndexFunc(out, func(x Match) bool { return x.Key[0] == form })
		if i < 0 {
			i = len(out)
			out = append(out, Match{Field: FieldPath, Key: []string{form}, At: m.At})
		}
		out[i].Values = append(out[i].Values, v)
	}
	return out
}

// operators restores a template's operators after decoding.
var operators = strings.NewReplacer(gateway.Decode(oneSegment), oneSegment, gateway.Decode(anySegments), anySegments)

// pathIn returns the form of the request's path that a match's key names.
func (f *Facts) pathIn(key ...string) string {
	if len(key) == 0 {
		return f.path
	}
	if f.decoded == "" {
		f.decoded = gateway.Decode(f.path)
		f.merged = gateway.Merge(f.decoded)
	}
	if key[0] == gateway.Decoded {
		return f.decoded
	}
	return f.merged
}
