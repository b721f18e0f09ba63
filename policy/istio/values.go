package istio

import (
	"net/netip"
	"regexp"
	"strconv"
	"strings"

	"github.com/chancery-project/chancery/policy"
)

const (
	maxAccounts = 16
	maxAccount  = 320
)

// patterns parses a list of strings that may each have a leading or trailing *. It matches an inner * literally, as
// Istio does, and warns because that is rarely intended.
func patterns(n node, field string, _ head) []policy.Value {
	var all []policy.Value
	for i, s := range n.eachText(field, maxList) {
		v := policy.StringValue(s)
		if strings.Contains(v.Text, "*") {
			n.r.warn(n.item(field, i),
				"%q has a * that is not a single leading or trailing wildcard: it is matched literally", clip(s))
		}
		all = append(all, v)
	}
	return all
}

// maxWild limits a namespace or trust domain with a wildcard. It becomes a regular expression, which Envoy limits in
// size.
const maxWild = 70

// namePatterns parses namespaces or trust domains. Unlike patterns, it rejects an inner *, because in these fields
// Istio treats every * as a wildcard or rejects it too. Neither can contain a /.
func namePatterns(n node, field string, _ head) []policy.Value {
	var all []policy.Value
	for i, s := range n.eachText(field, maxList) {
		v := policy.StringValue(s)
		switch {
		case strings.Contains(v.Text, "*"):
			n.r.fail(n.item(field, i),
				"%q has a * that is not a single leading or trailing wildcard; it should be exact, or PREFIX*, "+
					"*SUFFIX or *", clip(s))
		case strings.Contains(s, "/"):
			n.r.fail(n.item(field, i), "%q contains a /, which is not allowed in a namespace or trust domain", clip(s))
		case v.Type != policy.Exact && len(regexp.QuoteMeta(v.Text)) > maxWild:
			n.r.fail(n.item(field, i), "%q is too long for a wildcard match in Envoy; it should have at most %d bytes",
				clip(s), maxWild)
		}
		all = append(all, v)
	}
	return all
}

// accounts parses service accounts to NAMESPACE/NAME. The default namespace is the policy's.
func accounts(n node, field string, h head) []policy.Value {
	var all []policy.Value
	for i, s := range n.eachText(field, maxAccounts) {
		at := n.item(field, i)
		ns, name, ok := strings.Cut(s, "/")
		if !ok {
			ns = h.ref.Namespace
			name = s
		}
		switch {
		case strings.Contains(s, "*"):
			n.r.fail(at, "%q has a wildcard; service accounts are matched exactly", clip(s))
		case ns == "" || name == "" || strings.Contains(name, "/"):
			n.r.fail(at, "%q should be NAMESPACE/ACCOUNT, or ACCOUNT for one in the policy's namespace", clip(s))
		case len(s) > maxAccount:
			n.r.fail(at, "has %d bytes; at most %d are allowed", len(s), maxAccount)
		default:
			all = append(all, policy.Value{Type: policy.Exact, Text: ns + "/" + name})
		}
	}
	return all
}

// networks parses a list of IP addresses and CIDR ranges.
func networks(n node, field string, _ head) []policy.Value {
	var all []policy.Value
	for i, s := range n.eachText(field, maxList) {
		at := n.item(field, i)
		p, err := network(s)
		if err != nil {
			n.r.fail(at, "%q is not an IP address or CIDR range, such as 10.1.2.3 or 10.1.0.0/16", clip(s))
			continue
		}
		if a := p.Addr(); a.Is4In6() {
			n.r.fail(at, "%q is an IPv4-mapped IPv6 address, which proxies do not treat as IPv4; write it as IPv4",
				clip(s))
		} else if p.Masked() != p {
			n.r.warn(at, "%q has host bits set; it is read as %s", clip(s), p.Masked())
		}
		all = append(all, policy.Value{Type: policy.Network, Net: p.Masked()})
	}
	return all
}

func network(s string) (netip.Prefix, error) {
	if strings.Contains(s, "/") {
		return netip.ParsePrefix(s)
	}
	a, err := netip.ParseAddr(s)
	if err == nil && a.Zone() != "" {
		err = strconv.ErrSyntax
	}
	return netip.PrefixFrom(a, a.BitLen()), err
}

func ports(n node, field string, _ head) []policy.Value {
	var all []policy.Value
	for i, s := range n.eachText(field, maxList) {
		p, err := strconv.ParseUint(s, 10, 16)
		if err != nil {
			n.r.fail(n.item(field, i), "invalid port %q; it should be a number up to 65535, in quotes", clip(s))
		}
		all = append(all, policy.Value{Type: policy.Port, Number: uint16(p)})
	}
	return all
}

const (
	one  = "{*}"  // matches one segment of a path
	many = "{**}" // matches any number of segments
)

// literal is a segment of a path template: pchar of RFC 3986.
var literal = regexp.MustCompile(`^[a-zA-Z0-9._~%!$&'()+,;:@=-]+$`)

// paths parses a list of paths, each of which is a pattern with a leading or trailing *, or a template.
func paths(n node, field string, _ head) []policy.Value {
	var all []policy.Value
	for i, s := range n.eachText(field, maxList) {
		at := n.item(field, i)
		if strings.Contains(s, one) || strings.Contains(s, many) {
			template(n.r, at, s)
			all = append(all, policy.Value{Type: policy.Template, Text: s})
			continue
		}
		v := policy.StringValue(s)
		switch {
		case strings.ContainsAny(s, "{}"):
			n.r.fail(at, "%q has a brace; only {*} and {**} as whole segments are templates", clip(s))
		case strings.Contains(v.Text, "*"):
			n.r.warn(at,
				"%q has a * that is not a single leading or trailing wildcard: it is matched literally; use {*} to "+
					"match a segment", clip(s))
		}
		all = append(all, v)
	}
	return all
}

// maxTemplate is Envoy's limit on the length of a template, which excludes braces.
const maxTemplate = 256

// template reports the errors for which Envoy would reject a path template, such as /users/{*}/files/{**}.
func template(r *reader, at, s string) {
	afterMany := false
	if n := len(s) - 2*strings.Count(s, "{"); n > maxTemplate {
		r.fail(at, "%q has %d characters without its braces; at most %d are allowed", clip(s), n, maxTemplate)
	}
	if !strings.HasPrefix(s, "/") {
		r.fail(at, "%q should start with /, because a template matches the whole path", clip(s))
	}
	for segment := range strings.SplitSeq(strings.TrimSuffix(strings.TrimPrefix(s, "/"), "/"), "/") {
		switch {
		case afterMany && (segment == one || segment == many):
			r.fail(at, "%q has an operator after {**}, which should be the last", clip(s))
			return
		case segment == many:
			afterMany = true
		case segment == one:
		case !literal.MatchString(segment):
			r.fail(at, "%q has the segment %q; a template segment should be {*}, {**}, or valid path characters",
				clip(s), clip(segment))
			return
		}
	}
}
