package witness

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust"
)

// maxProbes limits the result of Probes.
const maxProbes = 2000

// Probe is a connection or request without its peer's identity.
type Probe struct {
	Source, Remote, Destination netip.Addr
	ServerName                  string
	Metadata                    map[string]map[string]string
	Method, Path, Host          string
	// Parameters is the query string, without the question mark.
	Parameters string
	Headers    map[string][]string
	// Claims are those of a valid token, or nil if there is no token.
	Claims map[string]any
	// Others are the rules for which the request has further valid tokens; see WithRequired.
	Others []policy.PlacedRule
}

// Query returns the probe as a query, with the claims as the workload's RequestAuthentications take them.
func (p *Probe) Query(
	capability policy.Capability, port uint16, peer trust.ID, requests []*policy.RequestAuthentication,
) policy.Query {
	q := policy.Query{Capability: capability, Destination: netip.AddrPortFrom(p.Destination, port),
		Peer: policy.Peer{ID: peer, Source: p.Source, Remote: p.Remote, ServerName: p.ServerName, Metadata: p.Metadata}}
	if capability == policy.HTTP {
		q.Request = &policy.Request{Method: p.Method, Path: p.target(), Host: p.Host, Headers: p.Headers}
		Authenticate(q.Request, requests, p.Claims, p.Others)
	}
	return q
}

// target returns the path with its query string.
func (p *Probe) target() string {
	if p.Parameters == "" {
		return p.Path
	}
	return p.Path + "?" + p.Parameters
}

// String describes the probe: its method and path, and the attributes that differ from the defaults. Probes uses it to
// find duplicates.
func (p *Probe) String() string {
	s := p.Method + " " + p.target()
	if p.Host != defaultHost {
		s += attribute("host", p.Host)
	}
	for _, name := range slices.Sorted(maps.Keys(p.Headers)) {
		s += attribute(name, strings.Join(p.Headers[name], ","))
	}
	for _, name := range slices.Sorted(maps.Keys(p.Claims)) {
		s += attribute("claim "+name, fmt.Sprint(p.Claims[name]))
	}
	for _, rule := range p.Others {
		s += attribute("token from", cmp.Or(rule.Issuer, "any issuer"))
	}
	return s + p.Connection()
}

// Connection describes the connection's attributes that differ from the defaults.
func (p *Probe) Connection() string {
	s := attribute("sni", p.ServerName)
	if p.Source != defaultSource {
		s += attribute("source", p.Source.String())
	}
	if p.Remote.IsValid() {
		s += attribute("remote", p.Remote.String())
	}
	if p.Destination.IsValid() {
		s += attribute("destination", p.Destination.String())
	}
	for _, filter := range slices.Sorted(maps.Keys(p.Metadata)) {
		for _, key := range slices.Sorted(maps.Keys(p.Metadata[filter])) {
			s += attribute(filter+"/"+key, p.Metadata[filter][key])
		}
	}
	return s
}

// attribute returns " NAME=VALUE", or nothing for an empty value.
func attribute(name, value string) string {
	if value == "" {
		return ""
	}
	return " " + name + "=" + value
}

// Defaults for a probe: a method, path, host and address that policies rarely name.
const (
	defaultMethod = "GET"
	defaultPath   = "/"
	defaultHost   = "chancery.invalid"
)

// filler is a name that no policy is expected to use.
const filler = "chancery-probe"

var defaultSource = netip.MustParseAddr("192.0.2.1")

// plain returns the default probe.
func plain() Probe {
	return Probe{Source: defaultSource, Method: defaultMethod, Path: defaultPath, Host: defaultHost}
}

// Probes returns requests that distinguish a set's rules: a default one first, then for each rule one that matches
// all its fields, one for each further value of each field, and one for each excluded value. more reports that the
// limit was reached. All but the default one have the tokens that the set requires.
func Probes(set *policy.Set) (all []Probe, more bool) {
	seen := map[string]bool{}
	add := func(p Probe) {
		key := p.String()
		if seen[key] {
			return
		}
		if len(all) == maxProbes {
			more = true
			return
		}
		seen[key] = true
		all = append(all, p)
	}
	add(plain())
	required := policy.RequiredRules(set.Requests)
	for _, rule := range set.JWTRules() {
		p := withToken(rule)
		add(p.WithRequired(required))
	}
	for _, a := range set.Authorizations {
		for _, rule := range a.Rules {
			for _, p := range probesOf(rule, set) {
				add(p.WithRequired(required))
			}
		}
	}
	return all, more
}

// withToken returns the default probe with a token that a rule accepts.
func withToken(rule policy.JWTRule) Probe {
	p := plain()
	p.Claims = map[string]any{"iss": rule.Issuer, "sub": "someone"}
	if len(rule.Audiences) > 0 {
		p.Claims["aud"] = rule.Audiences[0]
	}
	return p
}

// probesOf makes the probes of one rule, up to just over maxProbes.
func probesOf(rule policy.Rule, set *policy.Set) []Probe {
	var out []Probe
	for _, from := range collect.OrZero(rule.From) {
		for _, to := range collect.OrZero(rule.To) {
			for p := range Variants(slices.Concat(from, to, rule.When), set) {
				if out = append(out, p); len(out) > maxProbes {
					return out
				}
			}
		}
	}
	return out
}

// clone returns a copy whose maps can be changed. It keeps only the first value of each header.
func (p *Probe) clone() Probe {
	c := *p
	c.Headers = nil
	c.Claims = nil
	c.Metadata = nil
	for k, v := range p.Headers {
		c.header(k, v[0])
	}
	for k, v := range p.Claims {
		c.claim([]string{k}, v)
	}
	for f, m := range p.Metadata {
		for k, v := range m {
			c.metadata([]string{f, k}, v)
		}
	}
	return c
}

// put sets the field that m tests, so that it matches v.
func (p *Probe) put(m *policy.Match, v policy.Value, set *policy.Set) {
	text := Text(v)
	switch m.Attribute() {
	case policy.FieldSourceIP:
		p.Source = v.Net.Addr()
	case policy.FieldRemoteIP:
		p.Remote = v.Net.Addr()
		if set.Workload.Edge().Direct() {
			p.Source = p.Remote
		}
	case policy.FieldDestinationIP:
		p.Destination = v.Net.Addr()
	case policy.FieldSNI:
		p.ServerName = text
	case policy.FieldMetadata:
		p.metadata(m.Key, text)
	case policy.FieldMethod:
		p.Method = text
	case policy.FieldPath:
		if !strings.HasPrefix(text, "/") {
			text = "/" + text
		}
		p.Path = text
	case policy.FieldHost:
		p.Host = text
	case policy.FieldHeader:
		if len(m.Key) == 1 {
			p.header(strings.ToLower(m.Key[0]), text)
		}
	case policy.FieldRequestPrincipal:
		iss, sub, _ := strings.CutLast(text, "/")
		if sub == "" || v.Type == policy.Present || v.Type == policy.Suffix {
			iss = anyIssuer(set, iss)
		}
		p.claim([]string{"iss"}, iss)
		p.claim([]string{"sub"}, cmp.Or(sub, "someone"))
	case policy.FieldAudience:
		p.token(set)
		p.claim([]string{"aud"}, text)
	case policy.FieldPresenter:
		p.token(set)
		p.claim([]string{"azp"}, text)
	case policy.FieldClaim:
		p.token(set)
		p.claim(m.Key, text)
	}
	p.audience(set)
}

// audience gives a token without an audience one that its issuer's rule accepts.
func (p *Probe) audience(set *policy.Set) {
	if p.Claims == nil || p.Claims["aud"] != nil {
		return
	}
	issuer, _ := p.Claims["iss"].(string)
	for _, r := range set.Requests {
		for _, rule := range r.Rules {
			if rule.Accepts(issuer) && len(rule.Audiences) > 0 {
				p.claim([]string{"aud"}, rule.Audiences[0])
				return
			}
		}
	}
}

// unset removes the field of a match, or gives it a value that policies rarely name.
func (p *Probe) unset(m *policy.Match) {
	d := plain()
	switch m.Attribute() {
	case policy.FieldSourceIP:
		p.Source = d.Source
	case policy.FieldRemoteIP:
		if p.Source == p.Remote {
			p.Source = d.Source
		}
		p.Remote = d.Remote
	case policy.FieldDestinationIP:
		p.Destination = d.Destination
	case policy.FieldSNI:
		p.ServerName = ""
	case policy.FieldMetadata:
		p.Metadata = nil
	case policy.FieldMethod:
		p.Method = "CHANCERY"
	case policy.FieldPath:
		p.Path = "/chancery-probe"
	case policy.FieldHost:
		p.Host = d.Host
	case policy.FieldHeader:
		if len(m.Key) == 1 {
			delete(p.Headers, strings.ToLower(m.Key[0]))
		}
	case policy.FieldRequestPrincipal:
		p.Claims = nil
	case policy.FieldAudience:
		delete(p.Claims, "aud")
	case policy.FieldPresenter:
		delete(p.Claims, "azp")
	case policy.FieldClaim:
		if len(m.Key) > 0 {
			delete(p.Claims, m.Key[0])
		}
	}
}

// token gives the probe a token, if it has none: claims need one.
func (p *Probe) token(set *policy.Set) {
	if p.Claims == nil {
		p.claim([]string{"iss"}, anyIssuer(set, "issuer"))
		p.claim([]string{"sub"}, "someone")
	}
}

// anyIssuer returns the first issuer that the set accepts, or else def, or else a placeholder.
func anyIssuer(set *policy.Set, def string) string {
	for _, r := range set.Requests {
		for _, rule := range r.Rules {
			return rule.Issuer
		}
	}
	return cmp.Or(def, "issuer")
}

func (p *Probe) header(name, v string) {
	p.Headers = collect.Put(p.Headers, name, []string{v})
}

// claim sets the claim at a path. It copies the nested maps on the way, because clones share them.
func (p *Probe) claim(path []string, v any) {
	if p.Claims == nil {
		p.Claims = map[string]any{}
	}
	m := p.Claims
	for _, k := range path[:max(0, len(path)-1)] {
		inner, _ := m[k].(map[string]any)
		copied := map[string]any{}
		maps.Copy(copied, inner)
		m[k] = copied
		m = copied
	}
	if len(path) > 0 {
		m[path[len(path)-1]] = v
	}
}

func (p *Probe) metadata(key []string, v string) {
	if len(key) < 2 {
		return
	}
	p.Metadata = collect.Put(p.Metadata, key[0], collect.Put(p.Metadata[key[0]], key[1], v))
}

// Text returns a string that matches a value. It fills wildcards with x.
func Text(v policy.Value) string {
	switch v.Type {
	case policy.Prefix:
		return v.Text + "x"
	case policy.Suffix:
		return "x" + v.Text
	case policy.Present:
		return "x"
	case policy.Template:
		return strings.NewReplacer("{**}", "x/y", "{*}", "x").Replace(v.Text)
	case policy.Network:
		return v.Net.Addr().String()
	case policy.Port:
		return fmt.Sprint(v.Number)
	}
	return v.Text
}

// Ports returns the ports to probe: the known ports of a workload, and those that the sets name. If no port is known,
// it adds one that no set names.
func Ports(known []uint16, sets ...*policy.Set) []uint16 {
	out := slices.Clone(known)
	for _, set := range sets {
		out = slices.AppendSeq(out, maps.Keys(set.Peer.Ports))
		for _, p := range set.Ports {
			if p.Port != 0 {
				out = append(out, p.Port)
			}
		}
		for _, m := range matches(set) {
			if m.Field == policy.FieldPort {
				for _, v := range slices.Concat(m.Values, m.Not) {
					out = append(out, v.Number)
				}
			}
		}
	}
	out = collect.Distinct(out)
	if len(known) == 0 {
		other := uint16(8080)
		for _, port := range out {
			if port == other {
				other++
			}
		}
		out = append(out, other)
	}
	return out
}

// matches returns every match of a set's authorizations.
func matches(set *policy.Set) (all []policy.Match) {
	for _, a := range set.Authorizations {
		for _, r := range a.Rules {
			all = append(all, r.AllMatches()...)
		}
	}
	return all
}

// Grants returns the grants of a set's ports and routes.
func Grants(set *policy.Set) iter.Seq[*policy.Grant] {
	return func(yield func(*policy.Grant) bool) {
		for _, p := range set.Ports {
			grants := slices.Clip(p.Grants)
			for _, r := range p.Routes {
				grants = append(grants, r.Grants...)
			}
			for _, g := range grants {
				if !yield(g) {
					return
				}
			}
		}
	}
}

// Peers returns the possible callers: plaintext, the known ones, those that the sets name, an unknown one in the local
// trust domain, and one in another.
func Peers(own trust.Domain, known []trust.ID, sets ...*policy.Set) []trust.ID {
	out := []trust.ID{{}}
	seen := map[trust.ID]bool{{}: true}
	add := func(id trust.ID, err error) {
		if err == nil && !seen[id] {
			seen[id] = true
			out = append(out, id)
		}
	}
	for _, id := range known {
		add(id, nil)
	}
	for _, set := range sets {
		for g := range Grants(set) {
			// One trust domain stands for its aliases.
			for _, v := range g.Principals(&policy.Mesh{TrustDomains: []string{own.String()}}) {
				add(principal(own, v))
			}
		}
		for _, m := range matches(set) {
			for _, v := range slices.Concat(m.Values, m.Not) {
				switch m.Field {
				case policy.FieldPrincipal:
					add(principal(own, v))
				case policy.FieldNamespace:
					add(trust.WorkloadID(own, Text(v), filler))
				case policy.FieldServiceAccount:
					if namespace, account, ok := strings.Cut(v.Text, "/"); ok {
						add(trust.WorkloadID(own, namespace, account))
					}
				case policy.FieldTrustDomain:
					if d, err := trust.ParseDomain(strings.Trim(Text(v), ".-")); err == nil {
						add(trust.WorkloadID(d, filler, filler))
					}
				}
			}
		}
	}
	add(trust.WorkloadID(own, filler, filler))
	if d, err := trust.ParseDomain("chancery-probe.invalid"); err == nil {
		add(trust.WorkloadID(d, filler, filler))
	}
	return out
}

// principal returns an ID that matches a value of FieldPrincipal. It completes a prefix or suffix to a workload ID
// where it can. For example, the prefix "cluster.local/ns/foo/" gives cluster.local/ns/foo/sa/chancery-probe.
func principal(own trust.Domain, v policy.Value) (trust.ID, error) {
	template := []string{own.String(), "ns", filler, "sa", filler}
	parts := strings.Split(v.Text, "/")
	n := len(parts)
	switch {
	case v.Type == policy.Prefix && n <= len(template) && strings.HasPrefix(template[n-1], parts[n-1]):
		parts = append(parts[:n-1], template[n-1:]...)
	case v.Type == policy.Prefix:
		parts[n-1] += "x"
		parts = append(parts, template[min(n, len(template)):]...)
	case v.Type == policy.Suffix && n <= len(template) && strings.HasSuffix(template[len(template)-n], parts[0]):
		parts = append(template[:len(template)-n+1], parts[1:]...)
	case v.Type == policy.Suffix:
		parts[0] = "x" + parts[0]
		parts = append(template[:max(0, len(template)-n)], parts...)
	}
	return trust.ParseID("spiffe://" + strings.Join(parts, "/"))
}
