package meshconsole

import (
	"context"
	"maps"
	"net/url"
	"slices"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/diagnose/console"
	"github.com/chancery-project/chancery/mesh/workloadlist"
	"github.com/chancery-project/chancery/policy/explain"
)

// tally counts the workloads that a protection, such as mutual TLS, covers fully, partly or not at all.
type tally struct{ All, Part, None int }

func (t *tally) add(extent explain.Coverage) {
	switch extent {
	case explain.CoversAll:
		t.All++
	case explain.CoversPart:
		t.Part++
	default:
		t.None++
	}
}

// census counts the workloads of a namespace, or of the mesh.
type census struct {
	Name      string
	Workloads int
	// Unenforced workloads have a policy that no proxy enforces. They are in neither tally.
	Unenforced          int
	MTLS, Authorization tally
}

func (c *census) add(p workloadlist.Protection, unenforced bool) {
	c.Workloads++
	if unenforced {
		c.Unenforced++
		return
	}
	c.MTLS.add(p.MutualTLS)
	c.Authorization.add(p.Authorization)
}

// namespaces is the data of the page that shows how well each namespace is protected.
type namespaces struct {
	console.Listing[*census]
	Enabled bool
	Search  string
	Count   int // of all namespaces, whatever the search
	Mesh    census
}

func loadNamespaces(ctx context.Context, exports *exportReader, visit *console.Visit, query url.Values) (any, error) {
	m, err := exports.fetch(ctx, visit, &chanceryv1.WorkloadQuery{WantCoverage: true})
	if m == nil {
		return new(namespaces), err
	}
	v := &namespaces{Enabled: true, Search: query.Get("q")}
	byName := map[string]*census{}
	all, unenforced := m.coverage()
	for workload, p := range all {
		if byName[p.Namespace] == nil {
			byName[p.Namespace] = &census{Name: p.Namespace}
		}
		byName[p.Namespace].add(p, unenforced[workload])
		v.Mesh.add(p, unenforced[workload])
	}
	var rows []*census
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		if visit.Search.Matches(name) {
			rows = append(rows, byName[name])
		}
	}
	v.Count = len(byName)
	v.Listing = console.Paginate(rows, "mesh", query)
	return v, nil
}

// coverage returns the protection of each workload, and the workloads that have a pod whose policies no proxy enforces.
// The replicas identify workloads and pods by fingerprints.
func (m *joinedExport) coverage() (all workloadlist.Protections, unenforced map[uint64]bool) {
	all = workloadlist.Protections{}
	unenforced = map[uint64]bool{}
	pods := newComplaints[uint64, uint64]()
	for _, e := range m.exports {
		for _, g := range e.Summary.Coverage {
			p := workloadlist.Protection{
				Namespace: g.Namespace, MutualTLS: explain.Coverage(g.MutualTls),
				Authorization: explain.Coverage(g.Authorization),
			}
			for _, workload := range g.Workloads {
				all.Add(workload, p)
			}
		}
		for pod, workload := range e.Summary.Unenforced {
			pods.raise(pod, workload)
		}
		for _, pod := range e.Summary.OtherPods {
			pods.dismiss(pod)
		}
	}
	for workload := range pods.upheld() {
		unenforced[workload] = true
	}
	return all, unenforced
}
