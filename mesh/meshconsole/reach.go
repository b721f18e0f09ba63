package meshconsole

import (
	"cmp"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/witness"
	"github.com/chancery-project/chancery/policy/workloads"
	"github.com/chancery-project/chancery/trust"
)

// This file works out how much each caller may send to a workload, for the graph. It builds sample requests from the
// workload's rules, and decides them for each caller as a proxy would.

// maxDecisions limits the calls of Decide for one workload of the graph. Beyond it, fewer requests are tried.
const maxDecisions = 20_000

// reach is how many of a workload's sample requests a caller may send.
type reach int8

const (
	reachNone reach = iota
	reachSome
	reachAll
)

// IsAll reports whether every sample request is allowed.
func (r reach) IsAll() bool { return r == reachAll }

// trial decides sample requests against the policies of one workload.
type trial struct {
	policies *policy.Effective
	queries  []policy.Query
	partial  bool // not all the requests that the rules call for are in queries
}

// newTrial builds requests or connections from the rules, on each port that the rules tell apart. It keeps as many as
// maxDecisions allows if each is decided for the given number of callers.
func newTrial(w *workloads.Workload, e *policy.Effective, callers int) *trial {
	set := e.Set()
	limit := max(1, maxDecisions/callers)
	probes, more := witness.Probes(set)
	t := &trial{policies: e, partial: more}
	ports := witness.Ports(nil, set)
	for _, p := range append(probes, portProbes(set, limit+1)...) {
		for _, port := range ports {
			if len(t.queries) == limit {
				t.partial = true
				return t
			}
			t.queries = append(t.queries, p.Query(w.Capability(port), port, trust.ID{}, set.Requests))
		}
	}
	return t
}

// reach decides the requests for a caller. The zero ID is a caller without mutual TLS.
func (t *trial) reach(id trust.ID) reach {
	var admitted, restricted bool
	for _, q := range t.queries {
		q.Peer.ID = id
		outcome := t.policies.Decide(q).Outcome
		admitted = admitted || outcome != policy.Denied
		restricted = restricted || outcome != policy.Allowed
		if admitted && restricted {
			return reachSome
		}
	}
	if admitted {
		return reachAll
	}
	return reachNone
}

// portProbes returns about limit sample requests for Linkerd's routes, from each network that their grants name. It
// leaves out the route of the kubelet's probes, which is open on nearly every pod.
func portProbes(set *policy.Set, limit int) (all []witness.Probe) {
	add := func(request policy.Clause, grants []*policy.Grant) {
		from := policy.Match{Field: policy.FieldSourceIP}
		for _, g := range grants {
			for _, n := range g.Networks {
				from.Values = append(from.Values, policy.Value{Type: policy.Network, Net: n.Net})
			}
		}
		for p := range witness.Variants(append(request, from), set) {
			if all = append(all, p); len(all) >= limit {
				return
			}
		}
	}
	for _, port := range set.Ports {
		add(nil, port.Grants)
		for _, route := range port.Routes {
			for _, rule := range route.Rules {
				if route.Ref == policy.Default(policy.DefaultProbe) || len(all) >= limit {
					break
				}
				for _, m := range collect.OrZero(rule.Matches) {
					add(requestFor(route, m), slices.Concat(route.Grants, port.Grants))
				}
			}
		}
	}
	return all
}

// requestFor returns the fields of one request that a route's match accepts.
func requestFor(route *policy.Route, m policy.RouteMatch) (c policy.Clause) {
	add := func(field policy.Field, text string, key ...string) {
		if text != "" {
			c = append(c, policy.Match{Field: field, Key: key, Values: []policy.Value{{Type: policy.Exact, Text: text}}})
		}
	}
	path := exampleOf(m.Path)
	if m.RPC != nil {
		m.Method = "POST"
		path = "/" + cmp.Or(m.RPC.Service, "x.X") + "/" + cmp.Or(m.RPC.Method, "X")
	}
	separator := "?"
	for _, q := range m.Query {
		path = path + separator + q.Name + "=" + exampleOf(q.Value)
		separator = "&"
	}
	add(policy.FieldMethod, m.Method)
	add(policy.FieldPath, path)
	for _, h := range m.Headers {
		add(policy.FieldHeader, exampleOf(h.Value), h.Name)
	}
	if len(route.Hosts) > 0 {
		add(policy.FieldHost, strings.Replace(route.Hosts[0], "*", "x", 1))
	}
	return c
}

// exampleOf returns a string that a value matches.
func exampleOf(v policy.Value) string {
	if v.Type == policy.Regex {
		return cmp.Or(witness.Examples(v.Text)...)
	}
	return v.Text
}

// reachOf returns the reach of each account, whether a policy may name it, and the trial that it used. The accounts
// must be sorted by namespace.
func reachOf(
	w *workloads.Workload, e *policy.Effective, own trust.Domain, accounts []account,
) (all []reach, named []bool, t *trial) {
	filter := newAccountFilter(e.Set())
	named = make([]bool, len(accounts))
	// Count the callers that need a decision: the one without mutual TLS, each account that a policy may name, and one
	// for the other accounts of each namespace.
	callers := 1
	for i, a := range accounts {
		named[i] = filter.selects(a.name)
		if named[i] {
			callers++
		}
		if i == 0 || a.namespace != accounts[i-1].namespace {
			callers++
		}
	}
	t = newTrial(w, e, callers)
	all = make([]reach, len(accounts))
	sample := -1 // the index of the account whose reach serves for the unnamed ones of its namespace
	for i, a := range accounts {
		if !named[i] && sample >= 0 && accounts[sample].namespace == a.namespace {
			all[i] = all[sample]
		} else if id, err := trust.WorkloadID(own, a.namespace, a.name); err == nil {
			all[i] = t.reach(id)
			if !named[i] {
				sample = i
			}
		}
	}
	return all, named, t
}
