package policy

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// Fails says which fields of a rule do not match; no words if all do.
func (r *CompiledRules) Fails(f *Facts) ([]string, string) {
	var fields, words []string
	add := func(c *condition) {
		at := c.match.At
		if at == "" {
			at = string(c.match.Field)
		}
		fields = append(fields, at)
		words = append(words, c.words(f))
	}
	for _, clauses := range [][][]condition{r.from, r.to} {
		if some(clauses, f) {
			continue
		}
		for _, c := range clauses {
			if i := slices.IndexFunc(c, func(x condition) bool { return !x.holds(f) }); i >= 0 {
				add(&c[i])
			}
		}
	}
	if i := slices.IndexFunc(r.when, func(x condition) bool { return !x.holds(f) }); i >= 0 {
		add(&r.when[i])
	}
	const most = 5
	if n := len(words); n > most {
		words = append(words[:most], fmt.Sprintf("and %d more", n-most))
	}
	return fields, strings.Join(words, "; ")
}

// words says why a condition does not hold.
func (c *condition) words(f *Facts) string {
	has, m := f.has(c.match), c.match
	name := string(m.Field)
	if len(m.Key) > 0 {
		name += "[" + strings.Join(m.Key, "][") + "]"
	}
	if len(m.Values) > 0 && !c.fits(&c.values, f) {
		return fmt.Sprintf("%s is %s, not %s", name, has, list(m.Values))
	}
	return fmt.Sprintf("%s is %s, which is excluded by %s", name, has, list(m.Not))
}

// list names values for people, at most five.
func list(values []Value) string {
	const most = 5
	var out []string
	for _, v := range values[:min(len(values), most)] {
		out = append(out, v.Pattern())
	}
	if n := len(values); n > most {
		return fmt.Sprintf("%s or %d more", strings.Join(out, ", "), n-most)
	}
	return strings.Join(out, " or ")
}

// has says for people what a query has in a field. Claims and headers are not told: they may be secrets.
func (f *Facts) has(m *Match) string {
	q := &f.query
	quote := func(s string) string {
		if s == "" {
			return "absent"
		}
		return fmt.Sprintf("%.200q", s)
	}
	switch m.Field {
	case FieldPrincipal, FieldServiceAccount, FieldNamespace, FieldTrustDomain:
		if f.principal == "" {
			return "absent (no identity)"
		}
		return quote(f.principal)
	case FieldSourceIP:
		return quote(addr(f.source))
	case FieldRemoteIP:
		return quote(addr(f.remote))
	case FieldDestinationIP:
		return quote(addr(q.Destination.Addr()))
	case FieldPort:
		return fmt.Sprint(q.Destination.Port())
	case FieldSNI:
		return quote(f.serverName)
	case FieldHost:
		return quote(f.host)
	case FieldPath:
		return quote(f.path)
	case FieldMethod:
		if q.Request != nil {
			return quote(q.Request.Method)
		}
	case FieldRequestPrincipal, FieldAudience, FieldPresenter, FieldClaim:
		if q.Request != nil && q.Request.Claims == nil {
			return "absent (no token)"
		}
		return "different or absent"
	case FieldHeader, FieldMetadata:
		return "different or absent"
	}
	return "absent"
}

func addr(a netip.Addr) string {
	if !a.IsValid() {
		return ""
	}
	return a.String()
}
