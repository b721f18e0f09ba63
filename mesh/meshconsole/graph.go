package meshconsole

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/diagnose/console"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/witness"
	"github.com/chancery-project/chancery/trust"
)

// This file draws who may call whom. For each workload on the page, it decides sample requests from every known service
// account; see reach.go. It then merges callers with the same access into groups, and places the boxes and edges.

// The limits that keep a graph readable.
const (
	graphTargets = 12 // the called workloads on a page
	graphSources = 14 // the boxes of callers
	maxListed    = 10 // the callers, or groups of callers, of one workload
)

// graph is the page that draws the callers on the left, and the workloads that they may call on the right.
type graph struct {
	console.Listing[*callee]
	Enabled           bool
	Search, Namespace string
	Sources           []source
	Edges             []edge
	Cut               bool // some callers have no box of their own
}

// source is a box on the left: a caller, or a group of callers.
type source struct {
	Name, Detail string
	Link         string // empty if no page has more
	Class        string // of its box and its edges
}

var (
	anyone   = source{Name: "Anyone", Detail: "even in plaintext", Class: "open"}
	everyone = source{Name: "Every workload", Detail: "with mutual TLS", Class: "group"}
	notDrawn = source{Name: "More callers", Detail: "not drawn", Class: "group"}
)

// probeLabel occurs in each identity that package witness makes up as an example for a policy's pattern.
const probeLabel = "chancery-probe"

// permit is a caller or a group of callers, with how much it may send to one workload.
type permit struct {
	source
	Reach reach
}

// callee is a box on the right: a workload that is called.
type callee struct {
	target
	Box     source
	Callers []permit
	More    int    // the permits beyond maxListed
	Partial bool   // only a part of its rules was tried
	Invalid string // why its policies cannot be decided
}

// account is a service account, and so the identity with which its workloads make calls.
type account struct{ namespace, name string }

func (a account) compare(b account) int {
	return cmp.Or(strings.Compare(a.namespace, b.namespace), strings.Compare(a.name, b.name))
}

func (a account) source() source {
	return source{Name: a.name, Detail: "in " + a.namespace, Link: console.Link("access", nil, "q",
		a.namespace+"/ "+a.name)}
}

func loadGraph(ctx context.Context, exports *exportReader, visit *console.Visit, query url.Values) (any, error) {
	g := &graph{Search: query.Get("q"), Namespace: query.Get("namespace")}
	q := &chanceryv1.WorkloadQuery{Search: g.Search, Namespace: g.Namespace, Limit: graphTargets, WantAccounts: true}
	page, m, err := fetchTargets(ctx, exports, visit, "graph", query, q)
	if m == nil {
		return g, err
	}
	g.Enabled = true
	g.Position = page.Position
	accounts := make([]account, len(m.accounts))
	for i, a := range m.accounts {
		accounts[i].namespace, accounts[i].name, _ = strings.Cut(a, "/")
	}
	slices.SortFunc(accounts, account.compare)
	for _, t := range page.Rows {
		namespace, name, _ := strings.Cut(t.Name, "/")
		c := &callee{target: t, Box: source{Name: name, Detail: "in " + namespace}}
		if name != t.Account {
			c.Box.Detail += ", as " + t.Account
		}
		if e, err := policy.NewEffective(t.Set); err != nil {
			c.Invalid = err.Error()
		} else {
			c.findCallers(e, m.own, accounts)
		}
		g.Rows = append(g.Rows, c)
	}
	g.layOut()
	return g, nil
}

// findCallers fills c.Callers, with the widest groups first: anyone, every workload, every workload of a namespace, and
// then single identities. A caller is listed only if it may send more than the wider group that includes it. The reach
// of that wider group is the caller's floor.
func (c *callee) findCallers(e *policy.Effective, own trust.Domain, accounts []account) {
	reaches, named, samples := reachOf(c.workload, e, own, accounts)
	c.Partial = samples.partial
	// add lists a source if its reach r exceeds its floor. It returns the floor for the callers within that source.
	add := func(r, floor reach, s func() source) reach {
		if r > floor && len(c.Callers) == maxListed {
			c.More++
		} else if r > floor {
			c.Callers = append(c.Callers, permit{s(), r})
		}
		return max(r, floor)
	}
	floor := add(samples.reach(trust.ID{}), reachNone, func() source { return anyone })
	if len(reaches) > 0 {
		floor = add(slices.Min(reaches), floor, func() source { return everyone })
	}
	floors := slices.Repeat([]reach{floor}, len(accounts))
	// The accounts are sorted by namespace, so the body runs once for each namespace, on accounts[start:end].
	for start, end := 0, 1; end <= len(accounts); end++ {
		namespace := accounts[start].namespace
		if end < len(accounts) && accounts[end].namespace == namespace {
			continue
		}
		// If a namespace has one account and a policy may name it, its reach says nothing about the rest of the
		// namespace.
		if end-start > 1 || !named[start] {
			shared := add(slices.Min(reaches[start:end]), floor, func() source {
				return source{Name: "Every workload", Detail: "in " + namespace, Class: "group",
					Link: console.Link("graph", nil, "namespace", namespace)}
			})
			for i := start; i < end; i++ {
				floors[i] = shared
			}
		}
		start = end
	}
	for i, a := range accounts {
		add(reaches[i], floors[i], a.source)
	}
	for _, id := range witness.Peers(own, nil, e.Set()) {
		if s, ok := unknownIdentity(id, e, accounts); ok && len(c.Callers)+c.More <= maxListed {
			add(samples.reach(id), floor, func() source { return s })
		}
	}
}

// unknownIdentity returns the box for an identity that a policy names but no known workload has. ok is false if the
// identity needs no box: a known workload has it, or it is a made-up example in the local or in a made-up trust domain.
func unknownIdentity(id trust.ID, e *policy.Effective, accounts []account) (s source, ok bool) {
	domain, path, _ := strings.Cut(strings.TrimPrefix(id.String(), "spiffe://"), "/")
	local := slices.ContainsFunc(e.Aliases().All(), func(d trust.Domain) bool { return d.String() == domain })
	switch example := strings.Contains(path, probeLabel); {
	case id.IsZero(), example && local, strings.Contains(domain, probeLabel):
		return s, false
	case example:
		return source{Name: "Identities", Detail: "of " + domain, Class: "group"}, true
	case !local:
		return source{Name: "/" + path, Detail: "of " + domain}, true
	}
	namespace, name, _ := strings.Cut(strings.TrimPrefix(path, "ns/"), "/sa/")
	_, known := slices.BinarySearchFunc(accounts, account{namespace, name}, account.compare)
	return source{Name: "/" + path, Detail: "no known workload"}, !known
}
