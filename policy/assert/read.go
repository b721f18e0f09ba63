package assert

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/yamldoc"
)

// APIVersion and Kind of a document with assertions.
const (
	APIVersion = "chancery.dev/v1"
	Kind       = "PolicyTest"
)

// Known reports whether a document is one that Read reads.
func Known(d yamldoc.Document) bool { return d.Kind == Kind && d.APIVersion == APIVersion }

// Test is a document of assertions.
type Test struct {
	APIVersion string   `json:"apiVersion"`
	Kind       string   `json:"kind"`
	Metadata   Metadata `json:"metadata"`
	// Files and directories with the policies and workloads, absolute or relative to this file. Default: this file.
	Files []string `json:"files"`
	// MeshConfig is a file with Istio's mesh config, for providers, path normalisation and aliases.
	MeshConfig string `json:"meshConfig"`
	// JWKS maps issuers to files with the keys that a server would fetch.
	JWKS map[string]string `json:"jwks"`
	// TrustDomain is the local trust domain, cluster.local by default. Its aliases are equivalent to it.
	TrustDomain        string   `json:"trustDomain"`
	TrustDomainAliases []string `json:"trustDomainAliases"`
	// RootNamespace is istio-system by default.
	RootNamespace string `json:"rootNamespace"`
	// DefaultNamespace is that of objects that name none: "default" unless set.
	DefaultNamespace string `json:"defaultNamespace"`
	// Linkerd has the keys of a server's `linkerd` group.
	Linkerd jsontext.Value `json:"linkerd"`
	// Defaults supply the fields that an assertion omits.
	Defaults   *Assertion  `json:"defaults"`
	Assertions []Assertion `json:"assertions"`

	Source string `json:"-"` // file:line
	File   string `json:"-"`
}

// Metadata names a test.
type Metadata struct {
	Name      string `json:"name"`
	Namespace string `json:"namespace"`
}

// Assertion gives the expected decision for every combination of To, From, Methods and Paths.
type Assertion struct {
	// Name describes the assertion.
	Name string `json:"name"`
	// To is NAMESPACE/NAME:PORT.
	To Strings `json:"to"`
	// From is a SPIFFE ID, with or without spiffe://; NAMESPACE/ACCOUNT in the local trust domain; a DNS identity;
	// tls, for TLS without a certificate; or plaintext.
	From Strings `json:"from"`
	// Protocol is http, tcp or ztunnel: what the enforcer sees. Default: what the port is, else http.
	Protocol string `json:"protocol"`
	// Methods, Paths and Host of the request. Default: GET, / and the workload's name.
	Methods Strings `json:"methods"`
	Paths   Strings `json:"paths"`
	Host    string  `json:"host"`
	// Service is the waypoint's Service, as [NAMESPACE/]NAME. Default: the one that Host names, if any.
	Service string `json:"service"`
	// Headers by name, in any case.
	Headers map[string]Strings `json:"headers"`
	// Claims simulate a valid token, provided that the workload's RequestAuthentications accept its issuer and
	// audience.
	Claims map[string]any `json:"claims"`
	// Token is a complete JWT. It is verified with the RequestAuthentications' keys or those in JWKS.
	Token string `json:"token"`
	// Addresses of the direct peer, of the client behind proxies, and of the workload.
	SourceIP      string `json:"sourceIP"`
	RemoteIP      string `json:"remoteIP"`
	DestinationIP string `json:"destinationIP"`
	// SNI is the TLS server name.
	SNI string `json:"sni"`
	// External is the CUSTOM provider's answer: allow or deny. If omitted, the provider has not been called.
	External string `json:"external"`
	// Linkerd asks for the decision of Linkerd's proxy instead of Envoy's.
	Linkerd bool `json:"linkerd"`

	// Want is allow, deny, or ask (allowed if the provider says so).
	Want string `json:"want"`
	// By is the policy expected to decide: NAMESPACE/NAME, optionally preceded by its kind, or none.
	By string `json:"by"`
	// Rule is the rule's index in that policy.
	Rule *int `json:"rule"`
	// Why is text that the reason should contain.
	Why string `json:"why"`
	// Labels are Linkerd metric labels that the decision should have, such as route_name.
	Labels map[string]string `json:"labels"`
}

// Strings is a string or a list of strings.
type Strings []string

// UnmarshalJSONFrom accepts both forms.
func (s *Strings) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	if dec.PeekKind() == '"' {
		var one string
		err := json.UnmarshalDecode(dec, &one)
		*s = Strings{one}
		return err
	}
	if dec.PeekKind() != '[' {
		return yamldoc.FieldError("expected a string or a list of strings; quote it if it looks like a number")
	}
	var all []string
	err := json.UnmarshalDecode(dec, &all)
	*s = all
	return err
}

// maxAssertions limits the assertions in one document.
const maxAssertions = 5000

// Read reads a document for which Known holds.
func Read(d yamldoc.Document, file string) (*Test, error) {
	t := &Test{Source: d.At(file), File: file}
	if err := d.Decode(t); err != nil {
		return nil, err
	}
	switch {
	case len(t.Assertions) == 0:
		return nil, fmt.Errorf("assertions: the list is empty; a test needs at least one assertion")
	case len(t.Assertions) > maxAssertions:
		return nil, fmt.Errorf("assertions: there are %d; at most %d are allowed", len(t.Assertions), maxAssertions)
	}
	for i := range t.Assertions {
		a := &t.Assertions[i]
		a.inherit(t.Defaults)
		if err := a.check(); err != nil {
			return nil, fmt.Errorf("assertions[%d]%s: %w", i, named(a.Name), err)
		}
	}
	return t, nil
}

// named formats an assertion's optional name for an error message.
func named(name string) string {
	if name == "" {
		return ""
	}
	return fmt.Sprintf(" (%s)", name)
}

// inherit fills the fields that a omits from the defaults.
func (a *Assertion) inherit(d *Assertion) {
	if d == nil {
		return
	}
	for _, f := range []struct{ own, from *string }{
		{&a.Protocol, &d.Protocol}, {&a.Host, &d.Host}, {&a.SourceIP, &d.SourceIP}, {&a.RemoteIP, &d.RemoteIP},
		{&a.SNI, &d.SNI}, {&a.External, &d.External}, {&a.Want, &d.Want}, {&a.By, &d.By}, {&a.Why, &d.Why},
		{&a.Service, &d.Service}, {&a.DestinationIP, &d.DestinationIP},
	} {
		*f.own = cmp.Or(*f.own, *f.from)
	}
	for _, f := range []struct{ own, from *Strings }{
		{&a.To, &d.To}, {&a.From, &d.From}, {&a.Methods, &d.Methods}, {&a.Paths, &d.Paths},
	} {
		if *f.own == nil {
			*f.own = *f.from
		}
	}
	a.Linkerd = a.Linkerd || d.Linkerd
	if a.Labels == nil {
		a.Labels = d.Labels
	}
	if a.Headers == nil {
		a.Headers = d.Headers
	}
	if a.Claims == nil && a.Token == "" {
		a.Claims = d.Claims
		a.Token = d.Token
	}
}

// requestField names the first field that is set and that only an HTTP request has, or returns "".
func (a *Assertion) requestField() string {
	given := []bool{a.Methods != nil, a.Paths != nil, a.Host != "", a.Headers != nil, a.Claims != nil, a.Token != ""}
	if i := slices.Index(given, true); i >= 0 {
		return []string{"methods", "paths", "host", "headers", "claims", "token"}[i]
	}
	return ""
}

// check validates an assertion after it has inherited the defaults.
func (a *Assertion) check() error {
	switch {
	case len(a.To) == 0:
		return fmt.Errorf("to is missing; it should be NAMESPACE/NAME:PORT, such as shop/cart:8080")
	case len(a.From) == 0:
		return fmt.Errorf(
			"from is missing; it should be a SPIFFE ID, NAMESPACE/ACCOUNT, or plaintext for a peer without an identity")
	case a.Want != "allow" && a.Want != "deny" && a.Want != "ask":
		return fmt.Errorf("want is %q; it should be allow, deny or ask (the provider of a CUSTOM policy decides)",
			a.Want)
	case a.External != "" && a.External != "allow" && a.External != "deny":
		return fmt.Errorf("external is %q; it should be allow or deny", a.External)
	case a.Protocol != "" && a.Protocol != "http" && a.Protocol != "tcp" && a.Protocol != "ztunnel":
		return fmt.Errorf("protocol is %q; it should be http, tcp or ztunnel", a.Protocol)
	case a.Linkerd && (a.Protocol == "ztunnel" || a.Claims != nil || a.Token != ""):
		return fmt.Errorf("linkerd cannot be combined with protocol ztunnel, claims or token")
	case a.Claims != nil && a.Token != "":
		return fmt.Errorf(
			"claims and token are mutually exclusive; token is a complete JWT, claims simulate a valid one")
	case a.Rule != nil && a.By == "":
		return fmt.Errorf("rule requires by, which names the rule's policy")
	case a.Rule != nil && *a.Rule < 0:
		return fmt.Errorf("rule is %d; rules are numbered from 0", *a.Rule)
	case a.Methods != nil && len(a.Methods) == 0:
		return fmt.Errorf("methods is an empty list, which tests nothing; omit it for GET")
	case a.Paths != nil && len(a.Paths) == 0:
		return fmt.Errorf("paths is an empty list, which tests nothing; omit it for /")
	}
	if field := a.requestField(); field != "" && (a.Protocol == "tcp" || a.Protocol == "ztunnel") {
		return fmt.Errorf("%s is set, but protocol %s has only connections, not requests", field, a.Protocol)
	}
	for i, p := range a.Paths {
		if !strings.HasPrefix(p, "/") && p != "*" {
			return fmt.Errorf("paths[%d] is %q; a request path must start with /", i, p)
		}
	}
	return nil
}
