package policy

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/trust"
)

// Rule matches if one From clause matches (or there are none), one To clause matches (or there are none), and all of
// When match.
type Rule struct {
	From []Clause `json:"from,omitempty"`
	To   []Clause `json:"to,omitempty"`
	When Clause   `json:"when,omitempty"`
}

// AllMatches returns a copy of the matches in From, To and When, in that order.
func (r Rule) AllMatches() []Match {
	return slices.Concat(slices.Concat(r.From...), slices.Concat(r.To...), r.When)
}

// CoversPort reports whether a rule's conditions on ports let it match on a port.
func (r Rule) CoversPort(port uint16) bool {
	is := func(v Value) bool { return v.Number == port }
	excludes := func(m Match) bool {
		listed := len(m.Values) == 0 || slices.ContainsFunc(m.Values, is)
		return m.Field == FieldPort && (!listed || slices.ContainsFunc(m.Not, is))
	}
	covers := func(c Clause) bool { return !slices.ContainsFunc(c, excludes) }
	return covers(r.When) && (len(r.To) == 0 || slices.ContainsFunc(r.To, covers))
}

// Clause matches if all of its matches do. An empty clause matches everything.
type Clause []Match

// Field is the attribute that a match tests.
type Field string

// Fields of the connection, which every enforcer can see unless Capability says otherwise.
const (
	FieldPrincipal      Field = "principal"      // the peer's SPIFFE ID without "spiffe://"; strings
	FieldNamespace      Field = "namespace"      // of the peer's ID; strings
	FieldServiceAccount Field = "serviceAccount" // of the peer's ID; values are exact, NAMESPACE/NAME
	FieldTrustDomain    Field = "trustDomain"    // of the peer's ID; strings
	FieldSourceIP       Field = "sourceIP"       // of the direct peer; networks
	FieldRemoteIP       Field = "remoteIP"       // of the client, by X-Forwarded-For or the PROXY protocol; networks
	FieldDestinationIP  Field = "destinationIP"  // networks
	FieldPort           Field = "port"           // of the workload; ports
	FieldSNI            Field = "sni"            // the TLS server name, in lower case; strings
	FieldMetadata       Field = "metadata"       // Envoy's dynamic metadata: Key is filter and key; strings
)

// Request fields, which only an HTTP enforcer can see.
const (
	FieldHost             Field = "host"             // case-insensitive; strings
	FieldMethod           Field = "method"           // strings
	FieldPath             Field = "path"             // as NormalizePath returns it; strings and templates
	FieldHeader           Field = "header"           // Key is its name; strings
	FieldRequestPrincipal Field = "requestPrincipal" // ISSUER/SUBJECT of the verified token; strings
	FieldAudience         Field = "audience"         // each one in aud; strings
	FieldPresenter        Field = "presenter"        // azp; strings
	FieldClaim            Field = "claim"            // Key is its path; a string, or a list that has it
)

// OfIdentity reports whether the field is a part of the peer's SPIFFE ID.
func (f Field) OfIdentity() bool {
	return f == FieldPrincipal || f == FieldNamespace || f == FieldServiceAccount || f == FieldTrustDomain
}

// OfToken reports whether the field comes from the verified token.
func (f Field) OfToken() bool {
	return f == FieldRequestPrincipal || f == FieldAudience || f == FieldPresenter || f == FieldClaim
}

// Match tests one field. It matches if one of Values matches (or there are none) and none of Not does. An absent
// attribute matches no value, so Not alone also matches a peer without an identity or a request without a token.
type Match struct {
	Field  Field    `json:"field"`
	Key    []string `json:"key,omitempty"`
	Values []Value  `json:"values,omitempty"`
	Not    []Value  `json:"not,omitempty"`
	// At is the place in the object, such as spec.rules[0].from[1].source.principals.
	At string `json:"at,omitempty"`
}

// Value types.
const (
	Exact    = "exact"
	Prefix   = "prefix"
	Suffix   = "suffix"
	Present  = "present"  // any non-empty value
	Template = "template" // a path with {*} and {**}; see FitsTemplate
	Network  = "network"  // Net
	Port     = "port"     // Number
)

// Value is one pattern that a field is compared with.
type Value struct {
	Type   string       `json:"type"`
	Text   string       `json:"text,omitempty"` // without the wildcard
	Net    netip.Prefix `json:"net,omitzero"`
	Number uint16       `json:"number,omitempty"`
	// AnyCase ignores the case of ASCII letters. AnyPort lets a final dot and a port follow the Exact or Suffix of a
	// host. Policies have neither; see Spellings.
	AnyCase bool `json:"-"`
	AnyPort bool `json:"-"`
}

// Capability is what an enforcer can see of the traffic.
type Capability string

// Capabilities. An ALLOW rule with a field that the enforcer cannot see never matches. In a DENY, AUDIT or CUSTOM rule
// only that field is dropped, so the rule matches more.
const (
	HTTP    Capability = "http"    // Envoy on an HTTP port
	TCP     Capability = "tcp"     // Envoy on a port where it sees only connections
	Ztunnel Capability = "ztunnel" // identity, addresses and ports
	// Linkerd is Linkerd's proxy. It enforces only port policies, on a request if the query has one.
	Linkerd Capability = "linkerd"
)

// Query is one connection or request to decide.
type Query struct {
	Capability Capability
	// Destination is the workload's address and port; the address may be zero.
	Destination netip.AddrPort
	// Service is the waypoint's Service that the traffic is for; see Set.ForService. Empty if unknown.
	Service string
	Peer    Peer
	Request *Request // nil unless HTTP or Linkerd
	// External is the CUSTOM provider's answer.
	External External
}

// Peer is the caller.
type Peer struct {
	// ID is from the verified certificate; zero for plaintext.
	ID trust.ID
	// DNS is the DNS identity from the verified certificate, as Linkerd's have. Only port policies see it.
	DNS string
	// TLS is set for a TLS connection. It is implied by ID or DNS.
	TLS bool
	// Source is the direct peer's address. Remote is the client's address behind proxies. If it is zero, it comes from
	// the request's X-Forwarded-For, or else is Source. A gateway that declares no proxies takes Source in any case.
	Source, Remote netip.Addr
	// ServerName is the SNI of the TLS handshake.
	ServerName string
	// Metadata is Envoy's dynamic metadata, by filter and key.
	Metadata map[string]map[string]string
}

func (p *Peer) encrypted() bool { return p.TLS || p.DNS != "" || !p.ID.IsZero() }

// Request is an HTTP request.
type Request struct {
	Method, Host string
	// Path is as received, with its query string.
	Path string
	// Headers by their names in lower case.
	Headers map[string][]string
	// Before holds the original headers if token verification changed them. CUSTOM matches on these, because it runs
	// first. Nil means Headers.
	Before map[string][]string
	// Claims are those of the verified token, or nil. BadToken is why the request's token was rejected.
	Claims   map[string]any
	BadToken string
	// MissingToken is a rule whose required token the request lacks. Claims cannot show that, because they are those of
	// only one token.
	MissingToken *PlacedRule
}

// External is the answer of a provider.
type External int

// Answers of providers.
const (
	NotAsked External = iota
	ExternalAllows
	ExternalDenies
)

// Sees reports whether an enforcer with the capability can look at a field.
func (c Capability) Sees(f Field) bool {
	switch f {
	case FieldPrincipal, FieldNamespace, FieldServiceAccount, FieldTrustDomain, FieldSourceIP, FieldDestinationIP, FieldPort:
		return true
	case FieldRemoteIP, FieldSNI, FieldMetadata:
		return c == HTTP || c == TCP
	}
	return c == HTTP
}

// StringValue reads a string of a policy: "*" is Present, "*x" Suffix, "x*" Prefix, and any other Exact.
func StringValue(s string) Value {
	switch {
	case s == "*":
		return Value{Type: Present}
	case strings.HasPrefix(s, "*"):
		return Value{Type: Suffix, Text: s[1:]}
	case strings.HasSuffix(s, "*"):
		return Value{Type: Prefix, Text: s[:len(s)-1]}
	}
	return Value{Type: Exact, Text: s}
}

// Pattern returns the value as it is written in a policy.
func (v Value) Pattern() string {
	switch v.Type {
	case Present:
		return "*"
	case Suffix:
		return "*" + v.Text
	case Prefix:
		return v.Text + "*"
	case Network:
		return v.Net.String()
	case Port:
		return fmt.Sprint(v.Number)
	}
	return v.Text
}

// RequestPrincipal splits a FieldRequestPrincipal value into issuer and subject, which enforcers match separately. It
// splits at the last slash: "https://a.example/bob*" is the exact issuer https://a.example and the subject prefix bob.
func (v Value) RequestPrincipal() (issuer, subject Value) {
	slash := strings.LastIndexByte(v.Text, '/')
	before := v.Text
	after := ""
	if slash >= 0 {
		before = v.Text[:slash]
		after = v.Text[slash+1:]
	}
	exact := func(s string) Value { return Value{Type: Exact, Text: s} }
	wild := func(kind, s string) Value {
		if s == "" {
			return Value{Type: Present}
		}
		return Value{Type: kind, Text: s}
	}
	switch {
	case v.Type == Present:
		return Value{Type: Present}, Value{Type: Present}
	case v.Type == Suffix && slash < 0:
		return Value{Type: Present}, wild(Suffix, v.Text)
	case v.Type == Suffix:
		return wild(Suffix, before), exact(after)
	case v.Type == Prefix && slash < 0:
		return wild(Prefix, v.Text), Value{Type: Present}
	case v.Type == Prefix:
		return exact(before), wild(Prefix, after)
	}
	return exact(before), exact(after)
}
