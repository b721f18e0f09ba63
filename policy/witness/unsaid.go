package witness

import (
	"fmt"
	"strings"

	"github.com/chancery-project/chancery/policy"
)

// Unsaid lists, once each, the attributes that a set's policies check and a real request has, but the query omits, such
// as the source address.
func Unsaid(set *policy.Set, q *policy.Query) []string {
	var out []string
	seen := map[policy.Field]bool{}
	for m := range matches(set) {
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

func limitsNetworks(p *policy.PortPolicy) bool {
	for g := range Grants(&policy.Set{Ports: []policy.PortPolicy{*p}}) {
		if len(g.Networks) > 0 {
			return true
		}
	}
	return false
}
