package assert

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/workloads"
	"github.com/chancery-project/chancery/trust"
)

// maxCases limits the cases that one document expands to.
const maxCases = 50_000

// Case is one request or connection, with its expected decision.
type Case struct {
	// Index is the assertion's index.
	Index     int
	Assertion *Assertion
	Workload  *workloads.Workload
	Query     policy.Query
	// The request's token, which is not in Query yet: claims to treat as valid, or a JWT to verify.
	Claims map[string]any
	Token  string
}

// Cases expands the assertions into cases.
func (t *Test) Cases(own trust.Domain, all *workloads.Index) ([]Case, error) {
	var out []Case
	for i := range t.Assertions {
		cases, err := t.Assertions[i].cases(own, all)
		if err != nil {
			return nil, fmt.Errorf("assertions[%d]%s: %w", i, named(t.Assertions[i].Name), err)
		}
		for j := range cases {
			cases[j].Index = i
		}
		if out = append(out, cases...); len(out) > maxCases {
			return nil, fmt.Errorf("assertions: they expand to more than %d requests; split the document", maxCases)
		}
	}
	return out, nil
}

// cases returns a case for each combination of the assertion's To, From, Methods and Paths.
func (a *Assertion) cases(own trust.Domain, all *workloads.Index) ([]Case, error) {
	if n := len(a.To) * len(a.From) * max(1, len(a.Methods)) * max(1, len(a.Paths)); n > maxCases {
		return nil, fmt.Errorf("it expands to %d requests; at most %d are allowed", n, maxCases)
	}
	var out []Case
	for _, to := range a.To {
		name, port, err := workloads.ParsePort(to)
		if err != nil {
			return nil, fmt.Errorf("to: %w", err)
		}
		w, err := all.Find(name)
		if err != nil {
			return nil, fmt.Errorf("to: %w", err)
		}
		for _, from := range a.From {
			call := Call{From: from, Protocol: a.Protocol, Host: a.Host, SourceIP: a.SourceIP, RemoteIP: a.RemoteIP,
				DestinationIP: a.DestinationIP, SNI: a.SNI, Service: a.Service, External: a.External,
				Headers: a.Headers, Linkerd: a.Linkerd}
			for _, call.Method = range or(a.Methods, "GET") {
				for _, call.Path = range or(a.Paths, "/") {
					q, err := call.Query(own, w, port)
					if err != nil {
						return nil, err
					}
					if q.Request == nil && a.requestField() != "" {
						return nil, fmt.Errorf(
							"it describes an HTTP request, but port %d of %s is %s; set protocol: http to override",
							port, w, q.Capability)
					}
					out = append(out, Case{Assertion: a, Workload: w, Query: q, Claims: a.Claims, Token: a.Token})
				}
			}
		}
	}
	return out, nil
}

// or returns s, or a list of only the default if s is empty.
func or(s Strings, def string) []string {
	if len(s) == 0 {
		return []string{def}
	}
	return s
}

// Call is a request as a user describes it.
type Call struct {
	From, Protocol, Method, Path, Host, SourceIP, RemoteIP, DestinationIP, SNI, External string
	Headers                                                                              map[string]Strings
	// Service is the waypoint's Service. Default: the one that Host names, if any.
	Service string
	// Linkerd asks for the decision of Linkerd's proxy instead of Envoy's.
	Linkerd bool
}

// Query converts the call to a query. Errors name the field.
func (c *Call) Query(own trust.Domain, w *workloads.Workload, port uint16) (policy.Query, error) {
	q, err := c.query(own, w, port)
	if c.Linkerd {
		q.Capability = policy.Linkerd
	}
	return q, err
}

// query does the work of Query, except that it ignores c.Linkerd: the port's protocol decides whether there is a
// request.
func (c *Call) query(own trust.Domain, w *workloads.Workload, port uint16) (policy.Query, error) {
	q := policy.Query{Capability: cmp.Or(policy.Capability(c.Protocol), w.Capability(port))}
	var err error
	q.Peer, err = caller(own, c.From)
	if err != nil {
		return q, fmt.Errorf("from: %w", err)
	}
	q.Service, err = c.ServiceOf(w)
	if err != nil {
		return q, err
	}
	destination := netip.Addr{}
	for _, a := range []struct {
		field, text string
		into        *netip.Addr
	}{
		{"sourceIP", c.SourceIP, &q.Peer.Source}, {"remoteIP", c.RemoteIP, &q.Peer.Remote},
		{"destinationIP", c.DestinationIP, &destination},
	} {
		if a.text == "" {
			continue
		}
		*a.into, err = netip.ParseAddr(a.text)
		if err != nil {
			return q, fmt.Errorf("%s: %q is not an IP address, such as 10.1.2.3 or 2001:db8::1", a.field, a.text)
		}
		*a.into = a.into.Unmap().WithZone("")
	}
	q.Destination = netip.AddrPortFrom(destination, port)
	q.Peer.ServerName = c.SNI
	switch c.External {
	case "allow":
		q.External = policy.ExternalAllows
	case "deny":
		q.External = policy.ExternalDenies
	}
	if q.Capability != policy.HTTP {
		return q, nil
	}
	if !httpguts.ValidHeaderFieldName(c.Method) { // a token, as header names are (RFC 9110, section 5.6.2)
		return q, fmt.Errorf("method: %q is not a valid HTTP method, such as GET", c.Method)
	}
	for name := range c.Headers {
		if !httpguts.ValidHeaderFieldName(name) {
			return q, fmt.Errorf(
				"header: %q is not a valid header name, such as x-tenant; for :method, :path and :authority use "+
					"method, path and host", name)
		}
	}
	host := cmp.Or(c.Host, w.Name+"."+w.Namespace)
	q.Request = &policy.Request{Method: c.Method, Path: c.Path, Host: host, Headers: map[string][]string{}}
	for name, values := range c.Headers {
		name = strings.ToLower(name)
		q.Request.Headers[name] = append(q.Request.Headers[name], values...)
	}
	return q, nil
}

// ServiceOf returns the waypoint's Service that the call is for, or "" if it is unknown. Errors name the field.
func (c *Call) ServiceOf(w *workloads.Workload) (string, error) {
	service := c.Service
	if service == "" {
		return w.ServiceOfHost(c.Host), nil
	}
	if !strings.ContainsAny(service, "/:") {
		service = w.Namespace + "/" + service
	}
	switch err := policy.CheckService(service); {
	case err != nil:
		return "", fmt.Errorf("service: %w", err)
	case !w.IsWaypoint():
		return "", fmt.Errorf("service: %s is not a waypoint, so its policies do not depend on the Service", w)
	case !w.Serves(service):
		return "", fmt.Errorf("service: waypoint %s does not serve %s; give it the label istio.io/use-waypoint, or list "+
			"it in gateway.services", w, service)
	}
	return service, nil
}

// Plaintext is the name of a peer without an identity.
const Plaintext = "plaintext"

// anonymousTLS is the name of a peer that uses TLS without a certificate.
const anonymousTLS = "tls"

// dnsIdentity matches a DNS name with at least two labels, such as
// web.shop.serviceaccount.identity.linkerd.cluster.local.
var dnsIdentity = regexp.MustCompile(`^[a-z0-9-]+(\.[a-z0-9-]+)+$`)

// caller parses an assertion's from: "tls", a DNS identity, or anything that ParsePeer accepts.
func caller(own trust.Domain, s string) (p policy.Peer, err error) {
	switch {
	case s == anonymousTLS:
		p.TLS = true
	case dnsIdentity.MatchString(s):
		p.DNS = s
	default:
		p.ID, err = ParsePeer(own, s)
	}
	return p, err
}

// PeerName is how a caller is written in assertions.
func PeerName(p policy.Peer) string {
	switch {
	case !p.ID.IsZero():
		return p.ID.String()
	case p.DNS != "":
		return p.DNS
	case p.TLS:
		return anonymousTLS
	}
	return Plaintext
}

// ParsePeer parses a caller: a SPIFFE ID with or without its scheme, a path or NAMESPACE/ACCOUNT in the local trust
// domain, or plaintext.
func ParsePeer(own trust.Domain, s string) (trust.ID, error) {
	if s == Plaintext {
		return trust.ID{}, nil
	}
	if strings.HasPrefix(s, "spiffe://") {
		return trust.ParseID(s)
	}
	if strings.HasPrefix(s, "/") {
		return trust.ParseID("spiffe://" + own.String() + s)
	}
	namespace, account, two := strings.Cut(s, "/")
	if two && !strings.Contains(account, "/") {
		return trust.WorkloadID(own, namespace, account)
	}
	if id, err := trust.ParseID("spiffe://" + s); err == nil && two {
		return id, nil
	}
	return trust.ID{}, fmt.Errorf(
		"invalid peer %q; it should be a SPIFFE ID such as spiffe://cluster.local/ns/shop/sa/cart, or "+
			"NAMESPACE/ACCOUNT such as shop/cart, a DNS identity, tls, or %s", s, Plaintext)
}

// Problem describes how a decision differs from the expected one, or returns "".
func (a *Assertion) Problem(d policy.Decision) string {
	got := OutcomeText(d.Outcome)
	if got != a.Want {
		return fmt.Sprintf("wanted %s, got %s", a.Want, got)
	}
	if a.By != "" && !names(a.By, d.Policy) {
		return fmt.Sprintf("wanted %s by %s, got it by %s", a.Want, a.By, refOr(d.Policy))
	}
	if a.Rule != nil && *a.Rule != d.Rule {
		return fmt.Sprintf("wanted rule %d of %s, got rule %d", *a.Rule, a.By, d.Rule)
	}
	if !strings.Contains(d.Why, a.Why) {
		return fmt.Sprintf("wanted a reason with %q, got %q", a.Why, d.Why)
	}
	for _, name := range slices.Sorted(maps.Keys(a.Labels)) {
		if !slices.Contains(d.Scope.Labels(), policy.Label{Name: name, Value: a.Labels[name]}) {
			return fmt.Sprintf("wanted the label %s=%s, got %q", name, a.Labels[name], d.Scope)
		}
	}
	return ""
}

// OutcomeText is how an outcome is written in assertions.
func OutcomeText(o policy.Outcome) string {
	if o == policy.NeedsExternal {
		return "ask"
	}
	return string(o)
}

func refOr(r *policy.Ref) string {
	if r == nil {
		return "no policy"
	}
	return r.String()
}

// names reports whether an assertion's by names the policy r, which is nil if no policy decided.
func names(by string, r *policy.Ref) bool {
	if r == nil || by == "none" {
		return r == nil && by == "none"
	}
	return by == r.String() || by == r.Kind+" "+r.Namespace+"/"+r.Name || by == r.Namespace+"/"+r.Name
}
