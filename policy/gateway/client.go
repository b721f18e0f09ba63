package gateway

import (
	"fmt"
	"net/netip"
	"regexp"
	"strings"
)

// Regular expressions for what a gateway refuses, because applications read it in different ways.
const (
	// AmbiguousPath matches a normalized path that has a parameter before its last segment. Java servers drop the
	// parameter, and read /a;x/b as /a/b.
	AmbiguousPath = `.*;.*/.*`
	// HiddenDotSegment matches a normalized path that gains the segment . or .. if its escapes are decoded, such as
	// /x%2F..%2Fadmin.
	HiddenDotSegment = `(?i)[ -~]*(/|%2f|%5c)\.\.?((/|%2f|%5c|;|%3b)[ -~]*)?`
	// ValidHost matches a name without a trailing dot, or an address, with an optional port.
	ValidHost = `([\w-]+(\.[\w-]+)*|\[[0-9a-fA-F:.]+\])(:\d+)?`
)

var (
	ambiguousPath = regexp.MustCompile("^(?:" + AmbiguousPath + "|" + HiddenDotSegment + ")$")
	validHost     = regexp.MustCompile("^" + ValidHost + "$")
	withPort      = regexp.MustCompile("^(?:" + AddressWithPort + ")$")
)

// AddressWithPort matches an entry of X-Forwarded-For as some load balancers write it: 10.1.2.3:4711, [::1] or
// [::1]:4711. The first or the second group has the address.
const AddressWithPort = `([0-9.]+):\d+|\[([0-9a-fA-F:.]+)\](?::\d+)?`

// Host returns a request's host without a trailing dot, if the workload is a gateway.
func (e Edge) Host(host string) string {
	if !e.Gateway {
		return host
	}
	if name, dotted := strings.CutSuffix(host, "."); dotted {
		return name
	}
	return strings.Replace(host, ".:", ":", 1)
}

// Refuses reports whether a gateway refuses a normalized host, which may be unknown, and path.
func (e Edge) Refuses(host, path string) bool {
	badHost := e.Gateway && host != "" && !validHost.MatchString(host)
	badPath := e.StrictPaths && ambiguousPath.MatchString(path)
	return badHost || badPath
}

// Client returns the address that remoteIpBlocks matches, as Envoy derives it from the direct peer's address and the
// values of X-Forwarded-For. It is the peer's if the header is too short, or has no address in the trusted place. A
// gateway refuses such a request.
func (e Edge) Client(peer netip.Addr, forwardedFor []string) (_ netip.Addr, refused bool) {
	rest := strings.Join(forwardedFor, ",")
	entry := ""
	more := true
	if e.Proxies == 0 || rest == "" {
		return peer, false
	}
	// Take entries off the end, one for each trusted proxy. more is false once none is left.
	for range e.Proxies {
		if !more {
			return peer, e.Gateway
		}
		i := strings.LastIndexByte(rest, ',')
		rest, entry, more = rest[:max(i, 0)], rest[i+1:], i >= 0
	}
	entry = strings.Trim(entry, " ")
	if e.Gateway {
		entry = withPort.ReplaceAllString(entry, "$1$2")
	}
	client, err := netip.ParseAddr(entry)
	if err != nil || client.Zone() != "" {
		return peer, e.Gateway
	}
	return client, false
}

// Describe says what a gateway does to requests that another workload's proxy would pass on.
func (e Edge) Describe() string {
	said := "its proxy removes its clients' forwarding headers"
	if e.Proxies > 0 {
		said = fmt.Sprintf("its proxy refuses an X-Forwarded-For without an address in place %d from the end", e.Proxies)
	}
	if e.StrictPaths {
		said += ", merges slashes, and refuses a ; before a path's last segment"
	}
	if e.DecodesSlashes {
		said += ". Policies and the application get %2F as /"
	} else if e.StrictPaths {
		said += ". It forwards %2F, so an ALLOW of /a/* refuses /a%2Fb and one of /a/{*} admits /a/b%2Fc"
	}
	return said + " (docs/traffic/gateways.md#ingress)"
}
