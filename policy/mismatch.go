package policy

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// Fails returns the rule's fields that do not match, and a description that is empty if all match.
func (r *CompiledRules) Fails(f *Facts) ([]string, string) {
	var fields, reasons []string
	add := func(c *condition) {
		if form := c.match.PathForm(); form != "" && f.pathIn(form) == "" {
			return // the clause on the path itself gives the reason; see decoded.go
		}
		at := cmp.Or(c.match.At, string(c.match.Field))
		fields = collect.AppendNew(fields, at) // the clauses for decoded paths repeat the same fields
		reasons = collect.AppendNew(reasons, c.mismatch(f))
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
	return fields, strings.Join(text.First(reasons, most), "; ")
}

// mismatch describes why a condition does not match.
func (c *condition) mismatch(f *Facts) string {
	has := f.has(c.match)
	m := c.match
	name := string(m.Field)
	if len(m.Key) > 0 {
		name += "[" + strings.Join(m.Key, "][") + "]"
	}
	if len(m.Values) > 0 && !c.fits(&c.values, f) {
		return fmt.Sprintf("%s is %s, not %s", name, has, formatValues(m.Values))
	}
	return fmt.Sprintf("%s is %s, which is excluded by %s", name, has, formatValues(m.Not))
}

// formatValues formats at most five values for a message.
func formatValues(values []Value) string {
	const most = 5
	out := collect.Map(values[:min(len(values), most)], Value.Pattern)
	if n := len(values); n > most {
		return fmt.Sprintf("%s or %d more", strings.Join(out, ", "), n-most)
	}
	return strings.Join(out, " or ")
}

// has describes a query's value for a field. Claims and headers are not quoted, because they may be secrets.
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
		if m.Field != FieldPrincipal { // these are matched as parts of the principal
			return "that of " + quote(f.principal)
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
		return quote(f.pathIn(m.PathForm()))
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
