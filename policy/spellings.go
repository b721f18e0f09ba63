package policy

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy/gateway"
)

// A client chooses how to spell a request, and an application reads many spellings alike. So whatever restricts also
// matches the other spellings: the decoded forms of the path, the method in any case, and the host in any case, with any
// port and with a final dot. What grants matches a request as it is sent. This file applies that rule to the projection of an
// HTTP enforcer, from which Decide, the compilers and the commands all work.

// Spellings says which spellings a workload's restrictions match. They always ignore the case of a method and a host.
type Spellings struct {
	Paths bool // the decoded forms of a path
	Hosts bool // a host with any port, and with a final dot
	// GrantsIgnoreCase is set if what grants also ignores the case of a method and a Host header, as in Istio.
	GrantsIgnoreCase bool

	gateway bool
}

// Spellings returns the spellings that restrictions match at a workload. CompatIstio does not weaken a gateway, whose
// clients need no identity.
func (m *Mesh) Spellings(at gateway.Edge) Spellings {
	istio := m.Compat == CompatIstio
	return Spellings{
		Paths: !istio || at.StrictPaths, Hosts: !istio || at.Gateway, GrantsIgnoreCase: istio, gateway: at.Gateway,
	}
}

// Restricting returns the values of a match that restrict in a policy with this action. The others grant.
func (m *Match) Restricting(action Action) []Value {
	if action == Allow {
		return m.Not
	}
	return m.Values
}

// Attribute returns the field that a match tests. For a header that stands for another field, it returns that field.
func (m *Match) Attribute() Field {
	if m.Field != FieldHeader || len(m.Key) != 1 {
		return m.Field
	}
	switch lower(m.Key[0]) {
	case ":authority", "host":
		return FieldHost
	case ":method":
		return FieldMethod
	case ":path":
		return FieldPath
	}
	return m.Field
}

// rule returns a rule that matches the spellings. It does not change its argument, which the policy shares.
func (s Spellings) rule(r Rule, action Action) Rule {
	r.To = collect.Map(r.To, func(c Clause) Clause { return s.withAnyCase(c, action) })
	r.When = s.withAnyCase(r.When, action)
	if s.Hosts {
		r = widen(r, func(m Match) bool { return m.Attribute() == FieldHost },
			func(c Clause) []Clause { return s.withAnyPort(c, action) })
	}
	if s.Paths {
		r = widen(r, func(m Match) bool { return pathTestOf(m, action) != nil },
			func(c Clause) []Clause { return withDecodedPaths(c, action) })
	}
	return r
}

// widen replaces each To clause that has a selected match with alternatives. It first moves the selected matches of
// When into every clause, because When has no alternatives.
func widen(r Rule, selected func(Match) bool, alternatives func(Clause) []Clause) Rule {
	if moved := collect.Filter(r.When, selected); len(moved) > 0 {
		r.When = slices.DeleteFunc(slices.Clone(r.When), selected)
		r.To = collect.Map(collect.OrZero(r.To), func(c Clause) Clause { return slices.Concat(c, moved) })
	}
	var to []Clause
	for _, c := range r.To {
		if slices.ContainsFunc(c, selected) {
			to = append(to, alternatives(c)...)
		} else {
			to = append(to, c)
		}
	}
	r.To = to
	return r
}

// withAnyCase returns a clause that ignores the case of the methods and Host headers that it restricts.
func (s Spellings) withAnyCase(c Clause, action Action) Clause {
	hasCase := func(m Match) bool { // FieldHost ignores it anyway
		return m.Attribute() == FieldMethod || (m.Attribute() == FieldHost && m.Field == FieldHeader)
	}
	if !slices.ContainsFunc(c, hasCase) {
		return c
	}
	anyCase := func(v Value) Value {
		v.AnyCase = true
		return v
	}
	return collect.Map(c, func(m Match) Match {
		if hasCase(m) && (action != Allow || s.GrantsIgnoreCase) {
			m.Values = collect.Map(m.Values, anyCase)
		}
		if hasCase(m) && (action == Allow || s.GrantsIgnoreCase) {
			m.Not = collect.Map(m.Not, anyCase)
		}
		return m
	})
}

// withAnyPort returns the clauses that match the hosts which a clause restricts on every port.
//
// A DENY of *.example may exempt www.example. Callers in the mesh name a Service's port in the host, so www.example:8080
// must stay exempt. The widened clause therefore exempts every spelling, and the original still matches what it names.
// At a gateway, an exemption covers only the spelling that it names.
func (s Spellings) withAnyPort(c Clause, action Action) []Clause {
	widened := slices.Clone(c)
	restricts := false
	exempts := false
	for i := range widened {
		m := &widened[i]
		if m.Attribute() != FieldHost {
			continue
		}
		if action == Allow {
			m.Not = slices.Compact(collect.Map(m.Not, Value.WithAnyPort))
			continue
		}
		m.Values = slices.Compact(collect.Map(m.Values, Value.WithAnyPort))
		restricts = restricts || len(m.Values) > 0
		if len(m.Not) > 0 && !s.gateway {
			m.Not = collect.Map(m.Not, everySpelling)
			exempts = true
		}
	}
	switch {
	case !exempts:
		return []Clause{widened}
	case restricts:
		return []Clause{c, widened}
	}
	return []Clause{c}
}

// everySpelling returns an exempted host with any port, unless the value has a port or a final dot of its own.
func everySpelling(v Value) Value {
	if name, _, _ := SplitHost(v.Text); name != v.Text {
		return v
	}
	v.AnyCase = true
	return v.WithAnyPort()
}

// SplitHost splits a host, or a pattern's text, at the colon before its port. It takes a final dot off the name.
func SplitHost(host string) (name, port string, hasPort bool) {
	address := strings.LastIndexByte(host, ']') + 1 // an IPv6 address has colons of its own
	if strings.Contains(host[address:], "[") {
		return host, "", false
	}
	name, port, hasPort = strings.Cut(host[address:], ":")
	return strings.TrimSuffix(host[:address]+name, "."), port, hasPort
}

// WithAnyPort returns the value that matches the same host names on every port. A port in the value has no effect,
// because the client writes the port in the Host header, and most servers ignore it. The value stays as it is if it has
// no name, as *:8080, or if it leaves the end of the name open, as admin.*.
func (v Value) WithAnyPort() Value {
	name, _, hasPort := SplitHost(v.Text)
	if name == "" || (v.Type == Prefix && !hasPort) {
		return v
	}
	if v.Type == Prefix {
		v.Type = Exact
	}
	v.Text = name
	v.AnyPort = true
	return v
}

// fitsSpelled is fits for a value with AnyCase or AnyPort.
func (v *Value) fitsSpelled(t string) bool {
	want := Value{Type: v.Type, Text: v.Text}
	if v.AnyCase {
		if v.Type == Exact && !v.AnyPort { // methods are upper case, so this spares two copies
			return len(t) == len(v.Text) && strings.EqualFold(t, v.Text)
		}
		t = lower(t)
		want.Text = lower(v.Text)
	}
	if !v.AnyPort {
		return want.fits(t)
	}
	if !strings.Contains(t, want.Text) {
		return false
	}
	for end := range len(t) + 1 { // Envoy cannot tell which colon precedes the port
		if end < len(t) && t[end] != ':' {
			continue
		}
		if want.fits(t[:end]) || want.fits(strings.TrimSuffix(t[:end], ".")) {
			return true
		}
	}
	return false
}
