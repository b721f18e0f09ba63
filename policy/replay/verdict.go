package replay

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/witness"
	"github.com/chancery-project/chancery/trust"
)

// maxTries limits the requests tried for one line that lacks fields which the policies check.
const maxTries = 4096

// Judge evaluates the log lines of one workload.
type Judge struct {
	effective *policy.Effective
	// Values that the policies check, for the fields that a line may omit.
	headers        map[string][]string // by name
	claims         []map[string]any    // includes nil, for no token
	peers          func() []trust.ID   // computed on first use, because most lines name their caller
	identity       bool                // a decision may depend on the caller's identity
	tokens         bool                // a decision may depend on a token
	required       []policy.PlacedRule // the JWT rules that require their token
	source, remote []netip.Addr
	destination    []netip.Addr
	names          []string                       // TLS server names
	metadata       []map[string]map[string]string // Envoy's dynamic metadata, which is never logged
	partial        bool                           // the policies have more values than these
}

// NewJudge returns a Judge for a workload's policies. peers are the possible callers for lines that name none.
func NewJudge(e *policy.Effective, own trust.Domain, peers []trust.ID) *Judge {
	set := e.Set()
	j := &Judge{effective: e, headers: map[string][]string{}, claims: []map[string]any{nil}}
	j.tokens = len(set.Requests) > 0
	j.required = policy.RequiredRules(set.Requests)
	j.peers = sync.OnceValue(func() []trust.ID { return witness.Peers(own, peers, set) })
	probes, more := witness.Probes(set)
	j.partial = more
	for _, p := range probes {
		j.see(&p)
	}
	j.identity = len(set.Authorizations)+len(set.Ports)+len(set.Peer.Ports) > 0 ||
		set.Peer.Mode == policy.Strict || set.Peer.Mode == policy.Disable
	return j
}

// see collects a probe's values for the fields that a line may omit.
func (j *Judge) see(p *witness.Probe) {
	for name, values := range p.Headers {
		j.headers[name] = collect.AppendNew(j.headers[name], strings.Join(values, ","))
	}
	if p.Claims != nil {
		j.tokens = true
		if !slices.ContainsFunc(j.claims, func(c map[string]any) bool { return fmt.Sprint(c) == fmt.Sprint(p.Claims) }) {
			j.claims = append(j.claims, p.Claims)
		}
	}
	j.source = collect.AppendNew(j.source, p.Source)
	if p.Remote.IsValid() && !slices.Contains(j.remote, p.Remote) {
		j.remote = append(j.remote, p.Remote)
	}
	if p.Destination.IsValid() && !slices.Contains(j.destination, p.Destination) {
		j.destination = append(j.destination, p.Destination)
	}
	j.names = collect.AppendNew(j.names, p.ServerName)
	same := func(m map[string]map[string]string) bool { return reflect.DeepEqual(m, p.Metadata) }
	if p.Metadata != nil && !slices.ContainsFunc(j.metadata, same) {
		j.metadata = append(j.metadata, p.Metadata)
	}
}

// Verdict is what the policies say of a line.
type Verdict struct {
	Decision policy.Decision
	// Lacks lists the missing fields that the decision depends on. If there are any, Decision is only one possibility.
	Lacks []string
}

// Decide evaluates a line. port is the workload's port; if neither it nor the line gives one, the result may depend on
// it.
func (j *Judge) Decide(r *Record, port uint16) Verdict {
	port = cmp.Or(port, r.Port)
	base := policy.Query{Capability: policy.HTTP, Destination: netip.AddrPortFrom(r.Destination, port), Request: r.Request(),
		Peer: policy.Peer{ID: r.Peer, Source: r.Source, Remote: r.Remote, ServerName: r.ServerName}}
	if r.TCP {
		base.Capability = policy.TCP
	} else {
		base.Service = j.effective.Set().Workload.ServiceOfHost(base.Request.Host)
		if r.ClaimsKnown {
			base.Request.Claims = r.Claims
		}
		if r.BadToken {
			base.Request.BadToken = "it was rejected when it was logged"
		}
	}
	queries, lacks := j.vary(base, r)
	if queries == nil {
		return Verdict{Decision: j.effective.Decide(base), Lacks: lacks}
	}
	v := Verdict{Decision: j.effective.Decide(queries[0])}
	for _, q := range queries[1:] {
		if j.effective.Decide(q).Outcome != v.Decision.Outcome {
			v.Lacks = lacks
			return v
		}
	}
	if slices.Contains(lacks, portLacks) {
		v.Lacks = []string{portLacks}
	}
	return v
}

const portLacks = "the workload's port"

// vary returns the queries that a line could stand for (nil if too many), and the fields that it lacks.
func (j *Judge) vary(base policy.Query, r *Record) (all []policy.Query, lacks []string) {
	all = []policy.Query{base}
	// by records a missing field, and replaces each query by n copies, one for each value that the field may have.
	by := func(what string, n int, change func(q *policy.Query, i int)) {
		lacks = append(lacks, what)
		if len(all)*n > maxTries {
			all = nil // too many, whatever else varies
			return
		}
		var next []policy.Query
		for _, q := range all {
			for i := range n {
				one := q
				if q.Request != nil {
					one.Request = new(*q.Request)
				}
				change(&one, i)
				next = append(next, one)
			}
		}
		all = next
	}
	if base.Destination.Port() == 0 {
		lacks = append(lacks, portLacks)
	}
	if j.identity && !r.PeerKnown {
		by("the caller's identity (downstream_peer_uri_san)",
			len(j.peers()), func(q *policy.Query, i int) { q.Peer.ID = j.peers()[i] })
	}
	if len(j.source) > 1 && !r.Source.IsValid() {
		by("the direct peer's address (downstream_direct_remote_address)",
			len(j.source), func(q *policy.Query, i int) { q.Peer.Source = j.source[i] })
	}
	if len(j.remote) > 0 && !r.Remote.IsValid() {
		addresses := append([]netip.Addr{netip.MustParseAddr("192.0.2.1")}, j.remote...)
		by("the client's address (downstream_remote_address)",
			len(addresses), func(q *policy.Query, i int) { q.Peer.Remote = addresses[i] })
	}
	if len(j.destination) > 0 && !r.Destination.IsValid() {
		addresses := append([]netip.Addr{netip.MustParseAddr("192.0.2.1")}, j.destination...)
		by("the workload's address (downstream_local_address)", len(addresses), func(q *policy.Query, i int) {
			q.Destination = netip.AddrPortFrom(addresses[i], q.Destination.Port())
		})
	}
	if len(j.metadata) > 0 {
		values := append([]map[string]map[string]string{nil}, j.metadata...)
		by("Envoy's dynamic metadata", len(values), func(q *policy.Query, i int) { q.Peer.Metadata = values[i] })
	}
	if len(j.names) > 1 && !r.ServerKnown {
		by("the TLS server name (requested_server_name)",
			len(j.names), func(q *policy.Query, i int) { q.Peer.ServerName = j.names[i] })
	}
	if base.Request != nil {
		j.varyRequest(r, by)
	}
	if j.partial && len(lacks) > 0 {
		return nil, append(lacks, "more values than can be tried")
	}
	return all, lacks
}

// varyRequest varies the headers and the token's claims that a line omits. It also tries an absent header, and an
// invalid token.
func (j *Judge) varyRequest(r *Record, by func(string, int, func(*policy.Query, int))) {
	names := slices.Sorted(maps.Keys(j.headers))
	for _, name := range names {
		if _, said := r.Headers[name]; said {
			continue
		}
		values := j.headers[name]
		by("header "+name+" (headers)", len(values)+1, func(q *policy.Query, i int) {
			headers := map[string][]string{}
			maps.Copy(headers, q.Request.Headers)
			if i < len(values) {
				headers[name] = []string{values[i]}
			}
			q.Request.Headers = headers
		})
	}
	if j.tokens && !r.ClaimsKnown && !r.BadToken {
		by("the token's claims (claims)", len(j.claims)+1, func(q *policy.Query, i int) {
			if i == len(j.claims) {
				q.Request.BadToken = "it may have been invalid"
				return
			}
			q.Request.Claims = j.claims[i]
		})
	}
	// A line has the claims of one token, so it cannot show whether the request had another issuer's too.
	issuer, _ := r.Claims["iss"].(string)
	other := collect.FindPointer(j.required, func(rule *policy.PlacedRule) bool { return !rule.Accepts(issuer) })
	if other != nil && r.Claims != nil {
		by("the required token from "+other.Issuer, 2, func(q *policy.Query, i int) {
			if i == 1 {
				q.Request.MissingToken = other
			}
		})
	}
}
