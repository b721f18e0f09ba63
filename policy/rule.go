package policy

import (
	"fmt"
	"net/netip"
	"strings"

	"github.com/chancery-project/chancery/trust"
)

// Rule matches what one of From matches (if there are any), and one of To (if there are any), and all of When.
type Rule struct {
	From []Clause `json:"from,omitempty"`
	To   []Clause `json:"to,omitempty"`
	When Clause   `json:"when,omitempty"`
}

// Clause matches what all of its matches match. An empty one matches everything.
type Clause []Match

// Field is what a match looks at.
type Field string

// Fields of the connection, which every enforcer can see unless Capability says otherwise.
const (
	FieldPrincipal      Field = "principal"      // the peer's SPIFFE ID without "spiffe://"; strings
	FieldNamespace      Field = "namespace"      // of the peer's ID; strings
	FieldServiceAccount Field = "serviceAccount" // of the peer's ID; values are exact, NAMESPACE/NAME
	FieldTrustDomain    Field = "trustDomain"    // of the peer's ID; strings
	FieldSourceIP       Field = "sourceIP"       // at the other end of the connection; networks
	FieldRemoteIP       Field = "remoteIP"       // of the client, by X-Forwarded-For or the PROXY protocol; networks
	FieldDestinationIP  Field = "destinationIP"  // networks
	FieldPort           Field = "port"           // of the workload; ports
	FieldSNI            Field = "sni"            // the server name of TLS, in lower case; strings
	FieldMetadata       Field = "metadata"       // Envoy's dynamic metadata: Key is filter and key; strings
)

// Fields of a request, which only an enforcer of HTTP can see.
const (
	FieldHost             Field = "host"             // without regard to case; strings
	FieldMethod           Field = "method"           // strings
	FieldPath             Field = "path"             // without query and fragment, normalised as Mesh says; strings and templates
	FieldHeader           Field = "header"           // Key is its name; strings
	FieldRequestPrincipal Field = "requestPrincipal" // ISSUER/SUBJECT of the verified token; strings
	FieldAudience         Field = "audience"         // each one in aud; strings
	FieldPresenter        Field = "presenter"        // azp; strings
	FieldClaim            Field = "claim"            // Key is the path to it, at least one name; a string, or a list with such a string
)

// Match is one field of a rule. It matches if some of Values fits, or there are none, and none of Not fits: what is absent fits nothing, so
// Not alone also matches a peer without an identity, or a request without a token.
type Match struct {
	Field  Field    `json:"field"`
	Key    []string `json:"key,omitempty"`
	Values []Value  `json:"values,omitempty"`
	Not    []Value  `json:"not,omitempty"`
	// At is the place in the object, such as spec.rules[0].from[1].source.principals.
	At string `json:"at,omitempty"`
}

// How a Value fits.
const (
	Exact    = "exact"
	Prefix   = "prefix"
	Suffix   = "suffix"
	Present  = "present"  // anything but nothing
	Template = "template" // a path with {*} for one segment and {**} for any, at the end or before the last literal as Envoy's URI templates have it
	Network  = "network"  // Net
	Port     = "port"     // Number
)

// Value is one thing that a field may be.
type Value struct {
	Type   string       `json:"type"`
	Text   string       `json:"text,omitempty"` // without the wildcard
	Net    netip.Prefix `json:"net,omitzero"`
	Number uint16       `json:"number,omitempty"`
}

// Capability is what an enforcer can see (decision D27).
type Capability string

// Capabilities. What one cannot see is left out of rules by the rule of the action: an ALLOW rule that needs it never matches; of a DENY, AUDIT or
// CUSTOM rule the field alone is dropped, so that it matches more.
const (
	HTTP    Capability = "http"    // Envoy, on a port of HTTP
	TCP     Capability = "tcp"     // Envoy, on a port of which it sees connections only
	Ztunnel Capability = "ztunnel" // identity, addresses and ports
)

// Query is one connection or request that is to be decided.
type Query struct {
	Capability Capability
	// Destination is the workload's address and port; the address may be zero.
	Destination netip.AddrPort
	Peer        Peer
	Request     *Request // of HTTP; nil else
	// External is what the provider of CUSTOM said.
	External External
}

// Peer is who is at the other end.
type Peer struct {
	// ID as its certificate proved it; zero for plain text.
	ID trust.ID
	// Source is the other end of the connection; Remote the client's address where proxies are between, zero: Source.
	Source, Remote netip.Addr
	// ServerName that TLS asked for. ALPN as well.
	ServerName string
	// Metadata is Envoy's dynamic metadata, by filter and key.
	Metadata map[string]map[string]string
}

// Request is an HTTP request.
type Request struct {
	Method, Host string
	// Path as it came, with its query.
	Path string
	// Headers by their names in lower case.
	Headers map[string][]string
	// Before are the headers as they came, where reading tokens has changed them: CUSTOM looks at these, as it is asked before. Nil: Headers.
	Before map[string][]string
	// Claims of the token that was verified, nil without one. BadToken says why the one that came was not taken.
	Claims   map[string]any
	BadToken string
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

// Pattern returns the value as a policy has it.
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

// RequestPrincipal returns what a value of FieldRequestPrincipal says of issuer and subject, which enforcers look at one by one.
func (v Value) RequestPrincipal() (issuer, subject Value) {
	slash := strings.LastIndexByte(v.Text, '/')
	before, after := v.Text, ""
	if slash >= 0 {
		before, after = v.Text[:slash], v.Text[slash+1:]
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
