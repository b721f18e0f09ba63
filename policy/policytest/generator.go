// Package policytest generates random policies and requests for differential tests. It makes single-match cases, which
// show that each field, value type and negation has an effect, and whole-set cases. The same seed gives the same cases.
// It can also print a set as Istio YAML and shrink a failing case.
//
// It calls Decide only to balance allowed and denied requests.
package policytest

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"

	"github.com/chancery-project/chancery/policy"
)

// Ports are the ports of generated workloads. Requests go to the first two. The third is only named by policies.
var Ports = [3]uint16{19311, 19312, 19313}

// Namespace is that of the workload.
const Namespace = "foo"

// Cell is one combination that tests must cover: a field, a value type, and whether it is negated.
type Cell struct {
	Field policy.Field
	Type  string
	Not   bool
}

// String returns FIELD TYPE, with "not" before the type.
func (c Cell) String() string {
	if c.Not {
		return fmt.Sprintf("%s not %s", c.Field, c.Type)
	}
	return fmt.Sprintf("%s %s", c.Field, c.Type)
}

// Cells returns all cells of the fields that an enforcer sees.
func Cells(c policy.Capability) []Cell {
	var all []Cell
	seen := map[policy.Field]bool{}
	for _, f := range fields {
		if !c.Sees(f.field) || seen[f.field] {
			continue
		}
		seen[f.field] = true
		for _, t := range f.types {
			all = append(all, Cell{f.field, t, false}, Cell{f.field, t, true})
		}
	}
	return all
}

// Query is one request or connection.
type Query struct {
	policy.Query
	// PlainTLS is set if the client uses TLS without a certificate.
	PlainTLS bool
}

// Case is a policy set with the queries to decide against it.
type Case struct {
	Name string
	// Cell is what the case covers, if it has a single match. Otherwise it is nil.
	Cell    *Cell
	Set     *policy.Set
	Queries []Query
}

// Generator makes cases.
type Generator struct {
	rand       *rand.Rand
	capability policy.Capability
	tokens     *Tokens
	network    byte // the second byte of the workloads' addresses
	cases      int  // how many addresses were handed out
}

// New returns a generator of cases for one kind of enforcer, whose workloads are in 127.network.0.0/16.
func New(seed uint64, c policy.Capability, tokens *Tokens, network byte) *Generator {
	return &Generator{rand: rand.New(rand.NewPCG(seed, uint64(len(c)))), capability: c, tokens: tokens, network: network}
}

func pick[T any](r *rand.Rand, of ...T) T { return of[r.IntN(len(of))] }

// chance is true in n of 100 cases.
func (g *Generator) chance(n int) bool { return g.rand.IntN(100) < n }

// address returns a new workload address, so that each case has its own. Each kind of enforcer has its own range.
func (g *Generator) address() netip.Addr {
	n := g.cases
	g.cases++
	third := map[policy.Capability]int{policy.HTTP: 0, policy.TCP: 100, policy.Ztunnel: 200}[g.capability]
	return netip.AddrFrom4([4]byte{127, g.network, byte(third + n/250), byte(1 + n%250)})
}

// Focused returns cases of one rule with one match, two for each cell: one allows by it and one denies, each with n requests.
func (g *Generator) Focused(n int) ([]Case, error) {
	var all []Case
	for _, cell := range Cells(g.capability) {
		f := fieldOf(cell.Field)
		values := g.rand.Uint64() // both cases have the same ones, so that one denies what the other allows
		for _, action := range []policy.Action{policy.Allow, policy.Deny} {
			address := g.address()
			v := &Generator{rand: rand.New(rand.NewPCG(values, 0)), capability: g.capability}
			m := policy.Match{Field: cell.Field, Key: f.key, Values: []policy.Value{f.value(v, cell.Type, address)}}
			if v.chance(40) {
				m.Values = append(m.Values, f.value(v, cell.Type, address))
			}
			if cell.Not {
				m.Values, m.Not = nil, m.Values
			}
			set := g.set(address)
			set.Requests = g.tokens.requests
			set.Authorizations = []*policy.Authorization{{
				Ref: policy.Ref{Kind: "AuthorizationPolicy", Namespace: Namespace, Name: "focused"}, Target: policy.Target{Namespace: Namespace},
				Action: action, Rules: []policy.Rule{place(m, f, g.chance(50))},
			}}
			c := Case{Name: fmt.Sprintf("%s %s", action, cell), Cell: &cell, Set: set}
			if err := g.ask(&c, n, address); err != nil {
				return nil, err
			}
			all = append(all, c)
		}
	}
	return all, nil
}

// Chosen returns fixed cases that random ones may miss, each with n requests: paths under each normalization, and names
// that are prefixes of other names.
func (g *Generator) Chosen(n int) ([]Case, error) {
	type chosen struct {
		field policy.Field
		text  string
		paths policy.PathNormalization
	}
	list := []chosen{
		{policy.FieldNamespace, "foo", policy.PathBase}, {policy.FieldTrustDomain, "cluster.local", policy.PathBase},
		{policy.FieldServiceAccount, "foo-x/web", policy.PathBase}, {policy.FieldHost, "Shop.example.com", policy.PathBase},
	}
	for _, how := range []policy.PathNormalization{policy.PathNone, policy.PathBase, policy.PathMerge, policy.PathDecodeMerge} {
		list = append(list, chosen{policy.FieldPath, "/admin", how}, chosen{policy.FieldPath, "/api/v1/items", how})
	}
	var all []Case
	for _, of := range list {
		address := g.address()
		set := g.set(address)
		set.Mesh.Paths = of.paths
		m := policy.Match{Field: of.field, Values: []policy.Value{{Type: policy.Exact, Text: of.text}}}
		set.Authorizations = []*policy.Authorization{{
			Ref: policy.Ref{Kind: "AuthorizationPolicy", Namespace: Namespace, Name: "chosen"}, Target: policy.Target{Namespace: Namespace},
			Action: policy.Allow, Rules: []policy.Rule{place(m, fieldOf(of.field), false)},
		}}
		c := Case{Name: fmt.Sprintf("%s %s, paths %s", of.field, of.text, of.paths), Set: set}
		if err := g.ask(&c, n, address); err != nil {
			return nil, err
		}
		all = append(all, c)
	}
	return all, nil
}

// place returns a rule with one match, in the part of the rule where its field belongs. If when is set, the match
// becomes a condition if the field allows that.
func place(m policy.Match, f field, when bool) policy.Rule {
	switch {
	case f.places == "when" || (when && f.when):
		return policy.Rule{When: policy.Clause{m}}
	case f.places == "from":
		return policy.Rule{From: []policy.Clause{{m}}}
	default:
		return policy.Rule{To: []policy.Clause{{m}}}
	}
}

// set returns a policy set without policies, for the workload at an address.
func (g *Generator) set(address netip.Addr) *policy.Set {
	set := &policy.Set{
		Workload: policy.Workload{Namespace: Namespace, ServiceAccount: "web", Name: "case-" + address.String(), Labels: map[string]string{"app": "web"}},
		Mesh: policy.Mesh{
			RootNamespace: "istio-system", TrustDomains: []string{"cluster.local", "old.td"},
			Federated: []string{"foreign.td", "cluster.local.evil"}, Paths: policy.PathBase,
			Providers: map[string]policy.Provider{
				"asks":    {Type: "grpc", Service: "foo/authz.foo.svc.cluster.local", Port: 9000},
				"other":   {Type: "grpc", Service: "foo/other.foo.svc.cluster.local", Port: 9001},
				"invalid": {Type: "grpc", Invalid: "its service is unknown"},
			},
		},
		Peer: policy.PeerModes{Mode: policy.Permissive},
	}
	return set
}

// ask fills a case with n requests. About half of them are allowed, if the policies allow and deny enough of the drawn
// ones.
func (g *Generator) ask(c *Case, n int, address netip.Addr) error {
	e, err := policy.NewEffective(c.Set)
	if err != nil {
		return fmt.Errorf("case %s: %w", c.Name, err)
	}
	peers := make([]func() Query, 0, 8)
	var spare []Query
	count := map[bool]int{}
	refused := 0
	for tries := 0; len(c.Queries) < n && tries < 20*n; tries++ {
		// Like real clients, a few peers each send several requests.
		if len(peers) < cap(peers) {
			peers = append(peers, g.peer(c.Set, address))
		}
		q := peers[g.rand.IntN(len(peers))]()
		if tries%30 == 29 { // draw new peers, in case these all get one decision
			peers = peers[:0]
		}
		if c.Cell != nil && q.Request != nil && q.Request.BadToken != "" {
			// A bad token is denied whatever the policy says, so two such requests are enough.
			refused++
			if refused > 2 {
				continue
			}
		}
		allowed := e.Decide(q.Query).Outcome == policy.Allowed
		if count[allowed] > n/2 {
			spare = append(spare, q)
			continue
		}
		count[allowed]++
		c.Queries = append(c.Queries, q)
	}
	c.Queries = append(c.Queries, spare[:min(len(spare), n-len(c.Queries))]...)
	return nil
}

// peer draws a client, and returns a function that draws a request from that client.
func (g *Generator) peer(set *policy.Set, address netip.Addr) func() Query {
	r := g.rand
	port := Ports[r.IntN(2)]
	mode, _ := set.Peer.At(port)
	var p policy.Peer
	p.Source = netip.AddrFrom4([4]byte{127, byte(10 + r.IntN(2)), byte(r.IntN(2)), byte(2 + r.IntN(4))})
	mtls := (mode == policy.Permissive && !g.chance(25)) || (mode == policy.Strict && !g.chance(10)) || (mode == policy.Disable && g.chance(15))
	plain := false
	if mtls {
		p.ID = pick(r, ids...)
		p.ServerName = pick(r, serverNames...)
	} else if g.capability == policy.TCP && mode != policy.Disable && g.chance(40) {
		plain = true
		p.ServerName = pick(r, serverNames...)
	}
	if g.capability == policy.TCP && g.chance(60) {
		p.Remote = pick(r, remotes[:len(remotes)-1]...) // by the PROXY protocol; no mixture of IPv4 and IPv6
	}
	if g.capability == policy.TCP && p.Remote.IsValid() && g.chance(60) {
		p.Metadata = metadata(pick(r, metadataTexts...))
	}
	if g.capability == policy.TCP && mode == policy.Disable && mtls {
		p.ID = ids[0]
		p.ServerName = "" // such a port ignores TLS
	}
	return func() Query {
		q := Query{PlainTLS: plain, Query: policy.Query{Capability: g.capability, Destination: netip.AddrPortFrom(address, port), Peer: p}}
		q.External = policy.ExternalDenies
		if g.capability == policy.HTTP {
			g.request(&q, set)
			return q
		}
		client := p.Remote
		if !client.IsValid() {
			client = p.Source
		}
		// The external authorizer allows a connection if the client's address is even.
		if client.AsSlice()[3]%2 == 0 {
			q.External = policy.ExternalAllows
		}
		return q
	}
}

// request draws the HTTP request of a query. It sets the headers that carry the client's address, the metadata and the
// external authorizer's decision.
func (g *Generator) request(q *Query, set *policy.Set) {
	r := g.rand
	h := map[string][]string{}
	q.Request = &policy.Request{Method: pick(r, methods...), Host: pick(r, hosts...), Path: pick(r, paths...), Headers: h}
	if g.chance(20) {
		q.Request.Path += pick(r, "?x=1", "?path=/admin", "?a/../b")
	}
	if v := pick(r, headers...); v != nil {
		h["x-role"] = v
	}
	if g.chance(60) {
		q.Peer.Remote = pick(r, remotes...)
		h["x-forwarded-for"] = []string{q.Peer.Remote.String()}
		if g.chance(30) {
			h["x-forwarded-for"] = []string{pick(r, remotes...).String() + ", " + q.Peer.Remote.String()}
		}
	}
	if g.chance(60) {
		text := pick(r, metadataTexts...)
		q.Peer.Metadata = metadata(text)
		h["x-meta"] = []string{text}
	}
	if g.chance(50) {
		q.External = policy.ExternalAllows
		h["x-ext"] = []string{"allow"}
	}
	if t := g.tokens.pick(g); t != nil {
		h["authorization"] = []string{"Bearer " + t.text}
		if len(set.Requests) > 0 {
			q.Request.Claims = t.claims
			q.Request.BadToken = t.bad
		}
	}
}

func metadata(text string) map[string]map[string]string {
	return map[string]map[string]string{metadataFilter: {metadataKey: text}}
}

// Composite returns a case of a whole set: several policies with rules of any kind.
func (g *Generator) Composite(n int) (Case, error) {
	address := g.address()
	set := g.set(address)
	r := g.rand
	set.Mesh.SeveralProviders = g.chance(50)
	set.Mesh.Paths = pick(r, policy.PathBase, policy.PathNone, policy.PathMerge, policy.PathDecodeMerge)
	set.Peer.Mode = pick(r, policy.Permissive, policy.Permissive, policy.Strict, policy.Disable)
	if g.chance(30) {
		set.Peer.Ports = map[uint16]policy.Mode{Ports[r.IntN(2)]: pick(r, policy.Permissive, policy.Strict, policy.Disable)}
	}
	if g.chance(70) {
		set.Requests = g.tokens.requests
	}
	for i := range 1 + r.IntN(4) {
		set.Authorizations = append(set.Authorizations, g.policy(i, address))
	}
	if !set.Mesh.SeveralProviders && g.chance(40) {
		for i, name := range pick(r, []string{"asks", "other"}, []string{"invalid"}) {
			a := &policy.Authorization{
				Ref: policy.Ref{Kind: "AuthorizationPolicy", Namespace: Namespace, Name: fmt.Sprintf("q%d", i)}, Target: policy.Target{Namespace: Namespace},
				Action: policy.Custom, Provider: name, Rules: []policy.Rule{g.rule(policy.Custom, address)},
			}
			set.Authorizations = append(set.Authorizations, a)
		}
	}
	c := Case{Name: "composite " + address.String(), Set: set}
	return c, g.ask(&c, n, address)
}

// RequireToken makes the first issuer's token required, if a case verifies tokens. Both issuers share a header, so that
// rule then rejects the other one's tokens.
func (g *Generator) RequireToken(c Case) {
	if len(c.Set.Requests) == 0 {
		return
	}
	c.Set.Requests = g.tokens.required
	for _, q := range c.Queries {
		if q.Request != nil && q.Request.Claims["iss"] == issuerTwo {
			q.Request.Claims = nil
			q.Request.BadToken = "not of the required issuer"
		}
	}
}

// policy draws the i-th policy of a set. A few are dry runs, are broken, or have no rules.
func (g *Generator) policy(i int, address netip.Addr) *policy.Authorization {
	r := g.rand
	a := &policy.Authorization{
		Ref:    policy.Ref{Kind: "AuthorizationPolicy", Namespace: Namespace, Name: fmt.Sprintf("p%d", i)},
		Target: policy.Target{Namespace: Namespace},
		Action: pick(r, policy.Allow, policy.Allow, policy.Allow, policy.Allow, policy.Deny, policy.Deny, policy.Deny, policy.Audit, policy.Custom),
	}
	if a.Action == policy.Custom {
		a.Provider = pick(r, "asks", "asks", "asks", "other", "invalid", "unknown")
	} else if a.Action != policy.Audit {
		a.DryRun = g.chance(10)
	}
	if a.Action == policy.Deny && g.chance(10) {
		a.Action = policy.Deny
		a.Broken = "spec: it cannot be read"
		return a
	}
	if a.Action == policy.Allow && g.chance(8) {
		return a // never matches
	}
	for range 1 + r.IntN(3) {
		a.Rules = append(a.Rules, g.rule(a.Action, address))
	}
	return a
}

// rule draws a rule with up to two sources, up to two operations and up to one condition.
func (g *Generator) rule(action policy.Action, address netip.Addr) policy.Rule {
	var rule policy.Rule
	r := g.rand
	for range r.IntN(3) {
		if c := g.clause("from", action, 1+r.IntN(2), address); len(c) > 0 {
			rule.From = append(rule.From, c)
		}
	}
	for range r.IntN(3) {
		if c := g.clause("to", action, 1+r.IntN(2), address); len(c) > 0 {
			rule.To = append(rule.To, c)
		}
	}
	rule.When = g.clause("when", action, r.IntN(2), address)
	if len(rule.From)+len(rule.To)+len(rule.When) == 0 && g.chance(80) {
		rule.When = g.clause("when", action, 1, address)
	}
	return rule
}

// clause draws matches of different fields. It includes fields that are not visible here, because enforcers must also
// agree on how they handle those.
func (g *Generator) clause(place string, action policy.Action, n int, address netip.Addr) policy.Clause {
	var c policy.Clause
	for range n {
		f := fields[g.rand.IntN(len(fields))]
		unseen := g.chance(20) // a field that the enforcer does not see: its rule is left out, or wider
		// Draw again until the field is visible (unless unseen is set), belongs in this part of a rule, and suits the
		// action.
		for tries := 0; tries < 50 && ((!g.capability.Sees(f.field) && !unseen) || (f.places != place && !(place == "when" && f.when)) || (action == policy.Custom && f.notCustom)); tries++ {
			f = fields[g.rand.IntN(len(fields))]
		}
		if (f.places != place && !(place == "when" && f.when)) || (action == policy.Custom && f.notCustom) ||
			slices.ContainsFunc(c, func(m policy.Match) bool { return m.Field == f.field }) {
			continue
		}
		if (f.field == policy.FieldServiceAccount && place == "from" && len(c) > 0) || // it must be alone in a source
			(slices.ContainsFunc(c, func(m policy.Match) bool { return m.Field == policy.FieldServiceAccount }) && place == "from") {
			continue
		}
		m := policy.Match{Field: f.field, Key: f.key}
		if g.chance(70) {
			for range 1 + g.rand.IntN(4) {
				m.Values = append(m.Values, f.value(g, pick(g.rand, f.types...), address))
			}
		}
		if len(m.Values) == 0 || g.chance(20) {
			for range 1 + g.rand.IntN(2) {
				m.Not = append(m.Not, f.value(g, pick(g.rand, f.types...), address))
			}
		}
		c = append(c, m)
	}
	return c
}
