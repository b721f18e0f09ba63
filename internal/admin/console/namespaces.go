package console

import (
	"context"
	"maps"
	"net/url"
	"slices"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/admin/paging"
	"github.com/chancery-project/chancery/internal/enforcement"
	"github.com/chancery-project/chancery/internal/policy/coverage"
)

// tally counts workloads by the extent of a protection.
type tally struct{ All, Part, None int }

func (t *tally) add(extent string) {
	switch coverage.Extent(extent) {
	case coverage.All:
		t.All++
	case coverage.Part:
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

func (c *census) add(group *chanceryv1.WorkloadCoverage, unenforced bool) {
	c.Workloads++
	if unenforced {
		c.Unenforced++
		return
	}
	c.MTLS.add(group.MutualTls)
	c.Authorization.add(group.Authorization)
}

type namespaces struct {
	listing[*census]
	Enabled bool
	Search  string
	Count   int
	Mesh    census
}

func loadNamespaces(ctx context.Context, f *fleet, query url.Values) (any, error) {
	search, err := paging.NewSearch(query.Get("q"))
	if err != nil {
		return nil, err
	}
	m, err := askMesh(ctx, f, &chanceryv1.WorkloadQuery{WantCoverage: true})
	if m == nil {
		return new(namespaces), err
	}
	v, byName := &namespaces{Enabled: true, Search: query.Get("q")}, map[string]*census{}
	groups, unenforced := m.coverage()
	counted := map[uint64]bool{} // several replicas may know a workload
	for _, g := range groups {
		if byName[g.Namespace] == nil {
			byName[g.Namespace] = &census{Name: g.Namespace}
		}
		for _, w := range g.Workloads {
			if !counted[w] {
				counted[w] = true
				byName[g.Namespace].add(g, unenforced[w])
				v.Mesh.add(g, unenforced[w])
			}
		}
	}
	var rows []*census
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		if search.Matches(name) {
			rows = append(rows, byName[name])
		}
	}
	v.Count, v.listing = len(byName), paginate(rows, "mesh", query)
	return v, nil
}

// coverage returns the groups of all replicas, and the workloads with a pod that all of them report as unenforced. Only
// one replica may know of a pod's own Envoy.
func (m *mesh) coverage() (groups []*chanceryv1.WorkloadCoverage, unenforced map[uint64]bool) {
	for _, e := range m.exports {
		if len(e.pods) > 0 { // an older server has sent them instead
			e.Summary = paging.CoverWorkloads(slices.Values(e.pods), e.Objects, m.attacher().Preview,
				func(cluster, namespace, pod string) []enforcement.Notice {
					return e.notices[[2]string{cluster, namespace + "/" + pod}]
				})
		}
		groups = append(groups, e.Summary.Coverage...)
	}
	unenforced = map[uint64]bool{}
	for pod, workload := range m.exports[0].Summary.Unenforced {
		if !slices.ContainsFunc(m.exports, func(e *export) bool { return e.Summary.Unenforced[pod] != workload }) {
			unenforced[workload] = true
		}
	}
	return groups, unenforced
}
