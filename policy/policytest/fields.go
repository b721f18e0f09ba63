package policytest

import (
	"net/netip"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust"
)

// This file lists the fields that policies can match, and the small pools of values from which both policies and
// requests are drawn. Sharing the pools makes random requests match random rules often.

// field describes how the generator can use one field of a policy.
type field struct {
	field  policy.Field
	key    []string // the header, claim or metadata key, for a field that needs one
	types  []string // the value types that it supports
	texts  []string // the strings that its values are made from
	places string   // its part of a rule: "from", "to" or "when"
	when   bool     // it may also be a condition under "when"
	// notCustom is set if a CUSTOM policy may not use it.
	notCustom bool
	networks  []netip.Prefix // the values of an address field
}

// text lists the value types of a string field.
var text = []string{policy.Exact, policy.Prefix, policy.Suffix, policy.Present}

const (
	metadataFilter = "envoy.filters.a.b"
	metadataKey    = "c"
)

// The values that generated requests have.
var (
	ids = mustIDs(
		"cluster.local/ns/foo/sa/web", "cluster.local/ns/foo/sa/api", "cluster.local/ns/bar/sa/web", "cluster.local/ns/foo-x/sa/web-x", "old.td/ns/foo/sa/web",
		"old.td/ns/bar/sa/api", "foreign.td/ns/foo/sa/web", "foreign.td/ns/bar/sa/api", "cluster.local/x/ns/foo/y/sa/web/z", "cluster.local/ns/foo/ns/bar/sa/web",
		"cluster.local/job/foo", "cluster.local/x/old.td/y", "cluster.local.evil/ns/foo/sa/web",
	)
	serverNames = []string{"", "shop.example.com", "api.example.com", "Shop.Example.com", "shop.test"}
	methods     = []string{"GET", "POST", "PUT", "DELETE", "OPTIONS", "PATCH"}
	hosts       = []string{"shop.example.com", "api.example.com", "SHOP.Example.com", "shop.example.com:8080", "shop.test", "api"}
	paths       = []string{
		"/", "/admin", "/admin/", "/admin/users", "/api/v1/items", "/api/v1/items/7", "/api/v2/info", "/info", "/static/a/b.css", "/a/../admin", "/admin/%2e%2e/info",
		"//admin", "/api//v1/items", "/%61dmin", "/admin%2fusers", "/api\\v1\\items", "/Admin", "/api/v1=x/items", "/./info", "/admin;x=1", "/api/%7ev1/items", "///",
		"/api/v1/it|ems", "/api/v*1/items", "/x%2F..%2Fadmin",
	}
	headers       = [][]string{nil, {"admin"}, {"admin-eu"}, {"guest"}, {"guest", "admin"}, {""}, {"admin,guest"}, {"Admin"}}
	metadataTexts = []string{"gold", "gold-eu", "silver", "old-gold"}
	remotes       = addrs("10.1.2.3", "10.1.9.8", "192.168.7.7", "203.0.113.4", "2001:db8::7")
)

func addrs(texts ...string) []netip.Addr {
	return collect.Map(texts, netip.MustParseAddr)
}

func mustIDs(texts ...string) (all []trust.ID) {
	for _, t := range texts {
		id, err := trust.ParseID("spiffe://" + t)
		if err != nil {
			panic(err)
		}
		all = append(all, id)
	}
	return all
}

// IDs returns the SPIFFE IDs that generated peers have.
func IDs() []trust.ID { return append([]trust.ID(nil), ids...) }

func prefixes(texts ...string) []netip.Prefix {
	return collect.Map(texts, netip.MustParsePrefix)
}

// fields lists every field of the policy model.
var fields = []field{
	{field: policy.FieldPrincipal, types: text, places: "from", when: true, notCustom: true, texts: func() []string {
		return collect.Map(ids, func(id trust.ID) string { return strings.TrimPrefix(id.String(), "spiffe://") })
	}()},
	{field: policy.FieldNamespace, types: text, places: "from", when: true, notCustom: true, texts: []string{"foo", "bar", "foo-x", "x-foo"}},
	{field: policy.FieldServiceAccount, types: []string{policy.Exact}, places: "from", when: true, notCustom: true,
		texts: []string{"foo/web", "foo/api", "bar/web", "foo-x/web-x", "bar/api", "foo-x/web"}},
	{field: policy.FieldTrustDomain, types: text, places: "from", when: true, notCustom: true,
		texts: []string{"cluster.local", "old.td", "foreign.td", "cluster.local.evil"}},
	{field: policy.FieldSourceIP, types: []string{policy.Network}, places: "from", when: true,
		networks: prefixes("127.10.0.0/16", "127.11.0.0/24", "127.10.1.2/32", "127.10.0.4/31", "127.0.0.0/8", "2001:db8::/32")},
	{field: policy.FieldRemoteIP, types: []string{policy.Network}, places: "from", when: true,
		networks: prefixes("10.1.0.0/16", "10.1.2.3/32", "192.168.0.0/16", "2001:db8::/32", "127.10.0.0/16", "0.0.0.0/0")},
	{field: policy.FieldDestinationIP, types: []string{policy.Network}, places: "when"},
	{field: policy.FieldPort, types: []string{policy.Port}, places: "to", when: true},
	{field: policy.FieldSNI, types: text, places: "when", texts: []string{"shop.example.com", "api.example.com", "Shop.Example.com", "shop.test"}},
	{field: policy.FieldMetadata, key: []string{metadataFilter, metadataKey}, types: text, places: "when", texts: metadataTexts},
	{field: policy.FieldHost, types: text, places: "to", texts: []string{"shop.example.com", "api.example.com", "Shop.example.com", "shop.example.com:8080", "shop.test"}},
	{field: policy.FieldMethod, types: text, places: "to", texts: methods},
	{field: policy.FieldPath, types: append([]string{policy.Template}, text...), places: "to",
		texts: []string{"/", "/admin", "/admin/users", "/api/v1/items", "/api/v2/info", "/info", "/static/a/b.css", "//admin", "/Admin", "/api//v1/items"}},
	{field: policy.FieldHeader, key: []string{"x-role"}, types: text, places: "when", texts: []string{"admin", "admin-eu", "guest", "guest,admin"}},
	{field: policy.FieldRequestPrincipal, types: text, places: "from", when: true, notCustom: true,
		texts: []string{issuerOne + "/alice", issuerOne + "/bob", issuerTwo + "/alice", issuerTwo + "/a/b"}},
	{field: policy.FieldAudience, types: text, places: "when", notCustom: true, texts: []string{"shop", "shop-eu", "api", "other"}},
	{field: policy.FieldPresenter, types: text, places: "when", notCustom: true, texts: []string{"portal", "portal-eu", "robot"}},
	{field: policy.FieldClaim, key: []string{"groups"}, types: text, places: "when", notCustom: true, texts: []string{"dev", "dev-ops", "ops"}},
	{field: policy.FieldClaim, key: []string{"realm", "role"}, types: text, places: "when", notCustom: true, texts: []string{"admin", "user", "admin-user"}},
	{field: policy.FieldClaim, key: []string{"scope"}, types: text, places: "when", notCustom: true, texts: []string{"read", "write", "read write"}},
}

var templates = []string{"/api/{*}/items", "/{**}/info", "/static/{**}", "/admin/{*}", "/{*}", "/api/{*}/{**}", "/{**}"}

// fieldOf returns the description of a field. If the field is listed with several keys, it returns the first.
func fieldOf(of policy.Field) field {
	for _, f := range fields {
		if f.field == of {
			return f
		}
	}
	panic("no such field: " + string(of))
}

// value draws a value of the given type that some requests match and others do not. address is the workload's, from
// which the destination networks are derived.
func (f field) value(g *Generator, kind string, address netip.Addr) policy.Value {
	r := g.rand
	switch kind {
	case policy.Network:
		networks := f.networks
		if f.field == policy.FieldDestinationIP {
			wide, _ := address.Prefix(16)
			half, _ := address.Prefix(25)
			networks = []netip.Prefix{netip.PrefixFrom(address, 32), wide, half, netip.MustParsePrefix("10.0.0.0/8"), netip.PrefixFrom(address.Next(), 32)}
		}
		return policy.Value{Type: kind, Net: networks[r.IntN(len(networks))].Masked()}
	case policy.Port:
		return policy.Value{Type: kind, Number: pick(r, Ports[:]...)}
	case policy.Template:
		return policy.Value{Type: kind, Text: pick(r, templates...)}
	case policy.Present:
		return policy.Value{Type: kind}
	}
	t := pick(r, f.texts...)
	cut := 1 + r.IntN(len(t))
	switch {
	case kind == policy.Prefix:
		t = t[:cut]
	case kind == policy.Suffix:
		t = t[len(t)-cut:]
	}
	// A namespace or a trust domain cannot contain a slash, so draw again.
	if strings.Contains(t, "/") && (f.field == policy.FieldNamespace || f.field == policy.FieldTrustDomain) {
		return f.value(g, kind, address)
	}
	return policy.Value{Type: kind, Text: t}
}
