package lint

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/workloads"
)

// Lint is one check.
type Lint struct {
	ID string `json:"id"`
	// What is a short description.
	What string `json:"what"`
}

// IDs. They are stable.
const (
	Shadowed          = "shadowed-rule"
	AllowDenied       = "allow-denied"
	NeverMatches      = "never-matches"
	PlaintextAdmitted = "plaintext-admitted"
	PlaintextEvades   = "plaintext-evades"
	DenyWidened       = "deny-widened"
	AllowDropped      = "allow-dropped"
	Unattached        = "unattached"
	Reading           = "reading"
	Ignored           = "ignored"
	NoProvider        = "no-provider"
	NoTokens          = "no-tokens"
	TokenNotRequired  = "token-not-required"
	TokenLocation     = "same-token-location"
	PathEvades        = "path-evades"
	HostEvades        = "host-evades"
	PortOfNobody      = "port-of-nobody"
	NotCompared       = "not-compared"
	Unresolved        = "unresolved"
	formerDomain      = "former-domain"
)

// Catalogue has all lints.
var Catalogue = []Lint{
	{Shadowed, "a rule with no effect, because another rule with the same action matches everything that it matches"},
	{AllowDenied, "an ALLOW rule that allows nothing, because a DENY rule matches everything that it matches"},
	{NeverMatches, "a value that no peer or request can have"},
	{PlaintextAdmitted, "an ALLOW rule with only an exclusion, which admits peers without an identity"},
	{PlaintextEvades, "a DENY rule by identity on a port that accepts plaintext: plaintext callers are not denied"},
	{DenyWidened, "a DENY rule with HTTP fields on a TCP workload, where it denies more than it says"},
	{AllowDropped, "an ALLOW rule with HTTP fields on a TCP workload, where it never matches"},
	{Unattached, "an object that selects no known workload"},
	{Reading, "a parser warning; the server and its webhook report the same"},
	{Ignored, "an object that is ignored, in whole or in part"},
	{NoProvider, "a CUSTOM policy whose provider is unusable: matching requests are denied"},
	{NoTokens, "a rule about tokens on a workload that verifies none, or none from that issuer"},
	{TokenNotRequired, "tokens are verified, but no policy requires one"},
	{TokenLocation, "two issuers whose tokens are read from the same location"},
	{PathEvades, "a restriction by path that another spelling of the path may bypass"},
	{HostEvades, "a restriction by host that another port in the Host header may bypass"},
	{PortOfNobody, "a port on which none of its workloads listens, such as a Service's"},
	{NotCompared, "a rule that is too large to compare with other rules"},
	{Unresolved, "a reference to an object that is missing or invalid"},
	{formerDomain, "a value that matches local identities only by their names in a migration's other trust domain"},
}

// Input holds the policies to check, and the workloads that they apply to.
type Input struct {
	Mesh      policy.Mesh
	Objects   []policy.Object
	Workloads []*workloads.Workload
	// Effectives are those of Workloads, in their order, and Statuses those of the objects with these workloads.
	Effectives []*policy.Effective
	Statuses   []policy.Status
	// Ztunnel also reports what ztunnel cannot express.
	Ztunnel bool
}

// Finding is one likely mistake.
type Finding struct {
	ID      string     `json:"id"`
	Ref     policy.Ref `json:"object"`
	Source  string     `json:"source,omitempty"`
	Field   string     `json:"field,omitempty"`
	Message string     `json:"message"`
}

// linter is one run.
type linter struct {
	Input
	found []Finding
	seen  map[Finding]bool
	// on has the workloads that each object applies to, as indexes in Workloads. Workloads with the same Effective and
	// ports are checked once, so it has only the first of them.
	on map[policy.Ref][]int
	// alike maps each such first workload to all that it stands for, itself included.
	alike   map[int][]int
	source  map[policy.Ref]string
	objects map[policy.Ref]*policy.Object // the first of each name
	// portsOn are the workloads by the PeerAuthentication that sets their ports.
	portsOn   map[policy.Ref][]int
	waypoints []int
}

// Run returns what is found, in the order of the objects' sources.
func Run(in Input) []Finding {
	l := &linter{Input: in, on: map[policy.Ref][]int{}, source: map[policy.Ref]string{}, seen: map[Finding]bool{},
		portsOn: map[policy.Ref][]int{}, alike: map[int][]int{}, objects: map[policy.Ref]*policy.Object{}}
	l.indexWorkloads()
	order := map[policy.Ref]int{}
	for i, o := range in.Objects {
		l.source[o.Ref] = o.Source
		order[o.Ref] = i
		l.objects[o.Ref] = cmp.Or(l.objects[o.Ref], &in.Objects[i])
	}
	var rules []*policy.Authorization
	for _, o := range in.Objects {
		if a := o.Authorization; a != nil && a.Broken == "" {
			rules = append(rules, a)
			l.values(a)
			l.migrated(a)
			l.plaintext(a)
			l.capabilities(a)
			l.evasions(a)
			l.behindWaypoint(a)
			l.provider(a)
			l.tokens(a)
			l.ports(a)
		}
		if r := o.Request; r != nil {
			l.issuers(r)
			l.requiredTokens(r)
		}
		if p := o.Peer; p != nil {
			l.peerPorts(p)
		}
	}
	l.requests()
	l.covered(rules)
	l.statuses()
	slices.SortStableFunc(l.found, func(a, b Finding) int { return cmp.Compare(order[a.Ref], order[b.Ref]) })
	return l.found
}

// indexWorkloads records which workloads each object applies to.
func (l *linter) indexWorkloads() {
	type class struct {
		policies *policy.Effective
		ports    string
	}
	firstOf := map[class]int{}
	for i, e := range l.Effectives {
		key := class{e, fmt.Sprint(l.Workloads[i].Ports)}
		if first, seen := firstOf[key]; seen {
			l.alike[first] = append(l.alike[first], i)
			continue
		}
		firstOf[key] = i
		l.alike[i] = []int{i}
		set := e.Set()
		if set.Workload.IsWaypoint() {
			l.waypoints = append(l.waypoints, i)
		}
		for _, a := range set.Authorizations {
			l.on[a.Ref] = append(l.on[a.Ref], i)
		}
		for _, r := range set.Requests {
			l.on[r.Ref] = append(l.on[r.Ref], i)
		}
		if from := set.Peer.PortsFrom; from != nil {
			l.portsOn[*from] = append(l.portsOn[*from], i)
		}
	}
}

// add adds a finding, once.
func (l *linter) add(id string, ref policy.Ref, field, message string) {
	f := Finding{id, ref, l.source[ref], field, message}
	if !l.seen[f] {
		l.seen[f] = true
		l.found = append(l.found, f)
	}
}

// eachMatch calls f with each match of a policy.
func eachMatch(a *policy.Authorization, f func(*policy.Match)) {
	for _, r := range a.Rules {
		for _, m := range r.AllMatches() {
			f(&m)
		}
	}
}

// combos returns each way in which a rule can match: one clause of from, one of to, and when.
func combos(r policy.Rule) (out []policy.Clause) {
	for _, from := range collect.OrZero(r.From) {
		for _, to := range collect.OrZero(r.To) {
			out = append(out, slices.Concat(from, to, r.When))
		}
	}
	return out
}
