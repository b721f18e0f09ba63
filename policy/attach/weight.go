package attach

import (
	"slices"

	"github.com/chancery-project/chancery/policy"
)

// A weight is an upper bound of the bytes that a part of a set takes as JSON, plus a share of what compiling it for an
// enforcer multiplies. A set within policy.MaxSetBytes by weight can be sent, and is within the limits of
// policy.NewEffective. The small numbers in this file allow for JSON's field names and punctuation. The parameter
// domains is the number of local trust domains, over which identities are repeated.

const (
	// heavy exceeds every limit. Weighing stops there, because shared parts can make a small set stand for gigabytes.
	heavy = policy.MaxSetBytes + 1
	// expansion is how many bytes of compiled output weigh as much as one of JSON.
	expansion = 4
)

// Weight returns what an object counts towards the limit of a set, in bytes. It is 0 for a resolver's objects.
func Weight(o *policy.Object) int { return partOf(o, &policy.Mesh{}).weight(1) }

func (p part) weight(domains int) int {
	switch {
	case p.auth != nil:
		return authorizationWeight(p.auth, domains)
	case p.request != nil:
		return requestWeight(p.request)
	}
	return 0
}

// texts weighs strings, each with its quotes and a comma. JSON escapes some bytes, and needs up to six for one.
func texts(all ...string) (n int) {
	for _, s := range all {
		n += len(s) + 3
		for _, c := range []byte(s) {
			if c == '"' || c == '\\' || c == '\n' {
				n++
			} else if c < ' ' || c > '~' || c == '<' || c == '>' || c == '&' {
				n += 5
			}
		}
		if n >= heavy {
			break
		}
	}
	return n
}

func refWeight(r policy.Ref) int { return 48 + texts(r.Group, r.Kind, r.Namespace, r.Name) }

// headWeight weighs the fields that every policy has, including its reference and target.
func headWeight(r policy.Ref, t *policy.Target) int {
	n := 160 + refWeight(r) + texts(t.Namespace)
	for k, v := range t.Labels {
		n += texts(k, v)
	}
	for _, x := range t.Refs {
		n += refWeight(policy.Ref(x))
	}
	return n
}

func authorizationWeight(a *policy.Authorization, domains int) int {
	n := headWeight(a.Ref, &a.Target) + texts(a.Provider, a.Broken)
	for _, r := range a.Rules {
		from := 0
		to := 0
		when := clauseWeight(r.When, domains)
		split := false
		for _, c := range r.From {
			from += clauseWeight(c, domains)
			split = split || (has(c, policy.FieldPrincipal) && has(c, policy.FieldTrustDomain))
		}
		for _, c := range r.To {
			to += clauseWeight(c, domains)
		}
		// Envoy repeats When in each clause. ztunnel repeats To for each source, if one needs two messages.
		copies := max(len(r.From)+len(r.To)-1, 0) * when
		if split {
			copies += (len(r.From) - 1) * to
		}
		n += 32 + from + to + when + copies/expansion
	}
	return min(n, heavy)
}

func has(c policy.Clause, f policy.Field) bool {
	return slices.ContainsFunc(c, func(m policy.Match) bool { return m.Field == f })
}

func clauseWeight(c policy.Clause, domains int) int {
	n := 3
	for _, m := range c {
		values := 0
		for _, list := range [][]policy.Value{m.Values, m.Not} {
			for _, v := range list {
				values += valueWeight(v)
			}
		}
		if m.Field == policy.FieldPrincipal || m.Field == policy.FieldTrustDomain { // one more for each alias
			values += values * domains / expansion
		}
		n += 44 + texts(string(m.Field), m.At) + texts(m.Key...) + values
	}
	return n
}

func valueWeight(v policy.Value) int {
	n := 28 + texts(v.Text)
	if v.Net.IsValid() {
		n += networkWeight(v.Net.Addr().Is4())
	}
	return n
}

func networkWeight(is4 bool) int {
	if is4 {
		return 30
	}
	return 56
}

func requestWeight(q *policy.RequestAuthentication) int {
	n := headWeight(q.Ref, &q.Target)
	for i := 0; i < len(q.Rules) && n < heavy; i++ {
		r := &q.Rules[i]
		n += 256 + texts(r.Issuer, r.JWKSURI, r.JWKS, r.OutputPayloadToHeader, r.At) + texts(r.Audiences...) +
			texts(r.FromParams...) + texts(r.FromCookies...) + texts(r.SpaceDelimitedClaims...)
		for _, h := range r.FromHeaders {
			n += 20 + texts(h.Name, h.Prefix)
		}
		for _, c := range r.OutputClaimToHeaders {
			n += 20 + texts(c.Header, c.Claim)
		}
	}
	return min(n, heavy)
}

// baseWeight weighs what a set has besides its lists.
func baseWeight(s *policy.Set) int {
	w := &s.Workload
	m := &s.Mesh
	target := policy.Target{Labels: w.Labels}
	if w.Gateway != nil {
		target.Refs = w.Gateway.Services
	}
	n := 4096 + headWeight(policy.Ref{}, &target) + 22*len(s.Peer.Ports) + texts(m.TrustDomains...) + texts(m.Federated...)
	for name, p := range m.Providers {
		n += 400 + texts(name, p.Service, p.PathPrefix, p.Invalid) + texts(p.IncludeRequestHeaders...) +
			texts(p.HeadersToUpstreamOnAllow...) + texts(p.HeadersToDownstreamOnAllow...) +
			texts(p.HeadersToDownstreamOnDeny...)
		for k, v := range p.IncludeAdditionalHeaders {
			n += texts(k, v)
		}
	}
	return n
}

func portsWeight(ports []policy.PortPolicy, domains int) (n int) {
	for i := 0; i < len(ports) && n < heavy; i++ {
		p := &ports[i]
		grants, networks, clients := grantsWeight(p.Grants)
		n += 64 + refWeight(p.Ref) + texts(p.Broken) + grants
		// Envoy repeats the grants for each route. ztunnel repeats the clients for each network, and finding the
		// networks within each other is quadratic.
		n += (max(len(p.Routes)-1, 0)*grants + networks*clients*domains + networks*networks) / expansion
		selectors := 0
		for j := 0; j < len(p.Routes) && n < heavy; j++ {
			weight, count := routeWeight(p.Routes[j])
			n += weight
			selectors += count
		}
		n += selectors * selectors / (4 * expansion) // Envoy's compiler compares each with all earlier ones
	}
	return min(n, heavy)
}

// grantsWeight returns the weight of grants, the number of their networks, and the part of the weight that is
// identities.
func grantsWeight(all []*policy.Grant) (n, networks, clients int) {
	for i := 0; i < len(all) && n < heavy; i++ {
		g := all[i]
		listed := texts(g.IDs...) + texts(g.Accounts...)
		n = n + 96 + refWeight(g.Ref) + texts(g.Names...) + listed
		clients += listed
		for _, s := range g.Networks {
			n += 12 + (1+len(s.Except))*networkWeight(s.Net.Addr().Is4())
			networks += 1 + len(s.Except)
		}
	}
	return n, networks, clients
}

// routeWeight returns the weight of a route, and an upper bound of the number of selectors.
func routeWeight(r *policy.Route) (n, selectors int) {
	matches := 0
	for _, rule := range r.Rules {
		n += 128
		selectors += 2 * max(len(rule.Matches), 1)
		for _, m := range rule.Matches {
			matches += 160 + patternWeight(m.Path)
			for _, list := range [][]policy.NamedValue{m.Headers, m.Query} {
				for _, v := range list {
					matches += 20 + texts(v.Name) + patternWeight(v.Value)
				}
			}
			if m.RPC != nil {
				matches += texts(m.RPC.Service, m.RPC.Method)
			}
		}
	}
	grants, _, _ := grantsWeight(r.Grants)
	hosts := max(len(r.Hosts), 1)
	n += 32 + refWeight(r.Ref) + texts(r.Hosts...) + grants + matches + (hosts-1)*matches/expansion
	return n, selectors * hosts
}

// patternWeight weighs a value of a route. A regular expression weighs ten times as much, for its compiled form, and 16
// KiB more if it may have a repeat ({n}) or a Unicode class (\p or \P), which multiply that form.
func patternWeight(v policy.Value) int {
	n := valueWeight(v)
	if v.Type != policy.Regex {
		return n
	}
	for i := range len(v.Text) {
		if v.Text[i] == '{' || (i > 0 && v.Text[i-1] == '\\' && v.Text[i]|0x20 == 'p') {
			return 10*n + 16<<10
		}
	}
	return 10 * n
}
