package console

import (
	"context"
	"maps"
	"net/url"
	"slices"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/admin/paging"
	"github.com/chancery-project/chancery/internal/enforcement"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/witness"
)

// extent says how much of a workload a kind of protection covers.
type extent string

const (
	coversNothing extent = "none"
	coversPart    extent = "part"
	coversAll     extent = "all"
)

// tally counts workloads by extent.
type tally struct{ All, Part, None int }

func (t *tally) add(e extent) {
	switch e {
	case coversAll:
		t.All++
	case coversPart:
		t.Part++
	default:
		t.None++
	}
}

// coverage counts the workloads of a namespace, or of the mesh.
type coverage struct {
	Name      string
	Workloads int
	// Unenforced workloads have a policy that no proxy enforces. They are in neither tally.
	Unenforced          int
	MTLS, Authorization tally
}

type namespaces struct {
	listing[*coverage]
	Enabled bool
	Search  string
	Count   int
	Mesh    coverage
}

func loadNamespaces(ctx context.Context, f *fleet, query url.Values) (any, error) {
	search, err := paging.NewSearch(query.Get("q"))
	if err != nil {
		return nil, err
	}
	m, err := askMesh(ctx, f, new(chanceryv1.WorkloadQuery))
	if m == nil {
		return new(namespaces), err
	}
	v, byName := &namespaces{Enabled: true, Search: query.Get("q")}, map[string]*coverage{}
	for i, set := range m.sets(m.workloads...) {
		w := m.workloads[i]
		if byName[w.Namespace] == nil {
			byName[w.Namespace] = &coverage{Name: w.Namespace}
		}
		t := target{Set: set, Notices: m.noticesOf(w)}
		byName[w.Namespace].add(t)
		v.Mesh.add(t)
	}
	var rows []*coverage
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		if search.Matches(name) {
			rows = append(rows, byName[name])
		}
	}
	v.Count, v.listing = len(byName), paginate(rows, "mesh", query)
	return v, nil
}

func (c *coverage) add(t target) {
	if c.Workloads++; t.Has(enforcement.NotEnforced) {
		c.Unenforced++
		return
	}
	c.MTLS.add(t.mutualTLS())
	c.Authorization.add(t.Restricted())
}

// mutualTLS returns on how many ports the workload requires a client certificate, by its mode or by Linkerd's grants.
func (t target) mutualTLS() extent {
	return onPorts(t.Set, func(port uint16) bool {
		mode, _ := t.Set.Peer.At(port)
		return mode == policy.Strict || !hasGrant(t.Set.Port(port), func(g *policy.Grant) bool {
			return g.Clients == policy.ClientsAll || g.Clients == policy.ClientsTLS
		})
	})
}

// Restricted returns coversAll if the workload denies what no policy allows, and coversPart if its policies only deny
// some requests or restrict some ports.
func (t target) Restricted() extent {
	var allows, allowsAll, denies bool
	for _, a := range t.Set.Authorizations {
		switch {
		case a.DryRun || a.Action == policy.Audit:
		case a.Broken != "":
			return coversAll
		case a.Action == policy.Allow:
			allows = true
			allowsAll = allowsAll || slices.ContainsFunc(a.Rules, func(r policy.Rule) bool {
				return len(r.From)+len(r.To)+len(r.When) == 0
			})
		default:
			denies = denies || len(a.Rules) > 0
		}
	}
	if allows && !allowsAll {
		return coversAll
	}
	ports := onPorts(t.Set, func(port uint16) bool {
		return !slices.ContainsFunc(t.Set.Port(port).Grants, (*policy.Grant).Open)
	})
	if denies && ports == coversNothing {
		return coversPart
	}
	return ports
}

// hasGrant tests the grants of a port and its routes, except for the grant of the kubelet's probes.
func hasGrant(p *policy.PortPolicy, test func(*policy.Grant) bool) bool {
	return slices.ContainsFunc(p.Grants, test) || slices.ContainsFunc(p.Routes, func(r *policy.Route) bool {
		return r.Ref != policy.Default(policy.DefaultProbe) && slices.ContainsFunc(r.Grants, test)
	})
}

// onPorts tests each port that has a mode or a policy of its own, and one that stands for the others.
func onPorts(set *policy.Set, test func(port uint16) bool) extent {
	ports := []uint16{0}
	if len(set.Peer.Ports)+len(set.Ports) > 0 {
		ports = witness.Ports(nil, set)
	}
	switch all := len(ports); len(slices.DeleteFunc(ports, test)) {
	case 0:
		return coversAll
	case all:
		return coversNothing
	}
	return coversPart
}
