package witness

import (
	"iter"
	"net/netip"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// Variants returns the probes of one clause: one with the first value of each field, one for each further value, one
// for each excluded value, and one that lacks only that field.
func Variants(clause policy.Clause, set *policy.Set) iter.Seq[Probe] {
	return func(yield func(Probe) bool) {
		base := plain()
		for i := range clause {
			if len(clause[i].Values) == 0 {
				base.unset(&clause[i])
			}
		}
		for i := range clause {
			if m := &clause[i]; len(m.Values) > 0 {
				base.put(m, m.Values[0], set)
			}
		}
		if !yield(base) {
			return
		}
		for i := range clause {
			m := &clause[i]
			for _, values := range [][]policy.Value{m.Values[min(1, len(m.Values)):], m.Not} {
				for _, v := range values {
					if !yield(base.With(m, v, set)) {
						return
					}
				}
			}
			if len(m.Values) > 0 && !yield(base.Without(m)) {
				return
			}
		}
	}
}

// Tokens returns one probe for each issuer and audience that the set accepts.
func Tokens(set *policy.Set) (out []Probe) {
	for _, rule := range set.JWTRules() {
		out = append(out, withToken(rule))
		for i := 1; i < len(rule.Audiences); i++ {
			p := withToken(rule)
			p.Claims["aud"] = rule.Audiences[i]
			out = append(out, p)
		}
	}
	return out
}

// With returns a copy of the probe in which the field of m matches v.
func (p *Probe) With(m *policy.Match, v policy.Value, set *policy.Set) Probe {
	c := p.clone()
	c.put(m, v, set)
	return c
}

// Joined returns a copy of the probe in which the field of m keeps its text and gains the prefix or suffix v, so that
// it may match both v and the pattern that it matched before.
func (p *Probe) Joined(m *policy.Match, v policy.Value, set *policy.Set) Probe {
	switch v.Type {
	case policy.Prefix:
		v = policy.Value{Type: policy.Exact, Text: v.Text + p.text(m)}
	case policy.Suffix:
		v = policy.Value{Type: policy.Exact, Text: p.text(m) + v.Text}
	}
	return p.With(m, v, set)
}

// Without returns a copy of the probe in which the field of m is absent, or has a value that policies rarely name.
func (p *Probe) Without(m *policy.Match) Probe {
	c := p.clone()
	c.unset(m)
	return c
}

// Near returns copies of the probe with a slightly different value in the field of m, so that they may still match a
// wide pattern but no longer a narrow one. Addresses move just outside the networks of m that contain them.
func (p *Probe) Near(m *policy.Match, set *policy.Set) []Probe {
	var out []Probe
	for _, values := range [][]policy.Value{m.Values, m.Not} {
		for _, v := range values {
			if v.Type != policy.Network {
				break
			}
			if !v.Net.Contains(p.address(m.Field)) {
				continue
			}
			for _, a := range Outside(v.Net) {
				out = append(out, p.With(m, policy.Value{Type: policy.Network, Net: netip.PrefixFrom(a, a.BitLen())},
					set))
			}
		}
	}
	text := p.text(m)
	if text == "" {
		return out
	}
	// Text fills wildcards with x.
	near := []string{text + "-" + filler, filler + text, strings.TrimSuffix(text, "x") + filler,
		filler + strings.TrimPrefix(text, "x"), strings.TrimSuffix(text, "x")}
	if m.Attribute() == policy.FieldPath {
		near = append([]string{text + "/" + filler, "/" + filler + text}, near...)
	}
	for _, s := range near {
		out = append(out, p.With(m, policy.Value{Type: policy.Exact, Text: s}, set))
	}
	return out
}

// Outside returns the addresses just after and just before a network, where they exist.
func Outside(n netip.Prefix) []netip.Addr {
	b := n.Addr().AsSlice()
	for i := n.Bits(); i < len(b)*8; i++ {
		b[i/8] |= 0x80 >> (i % 8)
	}
	last, _ := netip.AddrFromSlice(b)
	return collect.Filter([]netip.Addr{last.Next(), n.Masked().Addr().Prev()}, netip.Addr.IsValid)
}

// address returns the probe's address for a field. The client's address defaults to the direct peer's.
func (p *Probe) address(f policy.Field) netip.Addr {
	switch {
	case f == policy.FieldDestinationIP:
		return p.Destination
	case f == policy.FieldRemoteIP && p.Remote.IsValid():
		return p.Remote
	}
	return p.Source
}

// text returns the probe's value in the field of m; empty if it has none or it is not a string.
func (p *Probe) text(m *policy.Match) string {
	claim := func(path ...string) string {
		s, _ := policy.ClaimAt(p.Claims, path).(string)
		return s
	}
	switch f := m.Attribute(); {
	case f == policy.FieldSNI:
		return p.ServerName
	case f == policy.FieldMethod:
		return p.Method
	case f == policy.FieldPath:
		return p.Path
	case f == policy.FieldHost:
		return p.Host
	case f == policy.FieldHeader && len(m.Key) == 1:
		return strings.Join(p.Headers[strings.ToLower(m.Key[0])], ",")
	case f == policy.FieldMetadata && len(m.Key) == 2:
		return p.Metadata[m.Key[0]][m.Key[1]]
	case f == policy.FieldRequestPrincipal && p.Claims != nil:
		return claim("iss") + "/" + claim("sub")
	case f == policy.FieldAudience:
		return claim("aud")
	case f == policy.FieldPresenter:
		return claim("azp")
	case f == policy.FieldClaim:
		return claim(m.Key...)
	}
	return ""
}
