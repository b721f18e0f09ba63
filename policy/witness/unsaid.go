package witness

import (
	"fmt"
	"strings"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/gateway"
)

// Unsaid lists, once each, the attributes that a set's policies check and a real request has, but the query omits, such
// as the source address.
func Unsaid(set *policy.Set, q *policy.Query) []string {
	var out []string
	seen := map[policy.Field]bool{}
	for _, m := range matches(set) {
		if seen[m.Field] || !q.Capability.Sees(m.Field) {
			continue
		}
		what := ""
		switch m.Field {
		case policy.FieldSourceIP:
			if !q.Peer.Source.IsValid() {
				what = "the direct peer's address (--source-ip)"
			}
		case policy.FieldRemoteIP:
			if !q.Peer.Remote.IsValid() && !q.Peer.Source.IsValid() {
				what = "the client's address (--remote-ip)"
			} else if ignoresForwarded(set, q) {
				seen[m.Field] = true
				out = append(out, "the gateway trusts no X-Forwarded-For, so remoteIpBlocks matches the direct peer; "+
					"see the label "+gateway.ProxiesLabel)
			}
		case policy.FieldDestinationIP:
			if !q.Destination.Addr().IsValid() {
				what = "the workload's address (--destination-ip)"
			}
		case policy.FieldSNI:
			if q.Peer.ServerName == "" && !q.Peer.ID.IsZero() {
				what = "the TLS server name (--sni)"
			}
		case policy.FieldMetadata:
			if q.Peer.Metadata == nil {
				what = "Envoy's dynamic metadata " + strings.Join(m.Key, "/")
			}
		}
		if what != "" {
			seen[m.Field] = true
			out = append(out, fmt.Sprintf(
				"policies check %s, which was not given: the result is for a request without it", what))
		}
	}
	if !q.Peer.Source.IsValid() && !seen[policy.FieldSourceIP] && limitsNetworks(set.Port(q.Destination.Port())) {
		out = append(out, "policies check the direct peer's address (--source-ip), which was not given: the result is "+
			"for a request without it")
	}
	return out
}

// ignoresForwarded reports whether a query names a client behind a proxy that the workload does not trust.
func ignoresForwarded(set *policy.Set, q *policy.Query) bool {
	behind := q.Peer.Remote.IsValid() && q.Peer.Remote != q.Peer.Source
	forwarded := q.Request != nil && len(q.Request.Headers["x-forwarded-for"]) > 0
	direct := q.Peer.Source.IsValid() && set.Workload.Edge().Direct()
	return direct && (behind || forwarded)
}

// limitsNetworks reports whether any grant of a port depends on the source address.
func limitsNetworks(p *policy.PortPolicy) bool {
	for g := range Grants(&policy.Set{Ports: []policy.PortPolicy{*p}}) {
		if len(g.Networks) > 0 {
			return true
		}
	}
	return false
}
