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

func (t *tally) add(extent coverage.Extent) {
	switch extent {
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

// protection is what the replicas together say about one workload.
type protection struct {
	namespace                string
	mutualTLS, authorization coverage.Extent
	unenforced               bool
}

func (c *census) add(p *protection) {
	c.Workloads++
	if p.unenforced {
		c.Unenforced++
		return
	}
	c.MTLS.add(p.mutualTLS)
	c.Authorization.add(p.authorization)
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
	for _, p := range m.coverage() {
		if byName[p.namespace] == nil {
			byName[p.namespace] = &census{Name: p.namespace}
		}
		byName[p.namespace].add(p)
		v.Mesh.add(p)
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

// coverage returns the protection of each workload. A workload is unenforced if one of its pods is. All replicas that
// know the pod must agree on that, because only one replica may know of a pod's own Envoy.
func (m *mesh) coverage() map[uint64]*protection {
	all, unenforced := map[uint64]*protection{}, map[uint64]uint64{}
	for _, e := range m.exports {
		if len(e.pods) > 0 { // an older server has sent them instead
			e.Summary = paging.CoverWorkloads(slices.Values(e.pods), e.Objects, m.attacher().Preview,
				func(cluster, namespace, pod string) []enforcement.Notice {
					return e.notices[[2]string{cluster, namespace + "/" + pod}]
				})
		}
		for _, g := range e.Summary.Coverage {
			mutualTLS, authorization := coverage.Extent(g.MutualTls), coverage.Extent(g.Authorization)
			for _, workload := range g.Workloads {
				p := all[workload]
				if p == nil {
					p = &protection{namespace: g.Namespace, mutualTLS: mutualTLS, authorization: authorization}
					all[workload] = p
				}
				p.mutualTLS, p.authorization = p.mutualTLS.With(mutualTLS), p.authorization.With(authorization)
			}
		}
		maps.Copy(unenforced, e.Summary.Unenforced)
	}
	for _, e := range m.exports {
		for _, pod := range e.Summary.OtherPods {
			delete(unenforced, pod)
		}
	}
	for _, workload := range unenforced {
		if p := all[workload]; p != nil {
			p.unenforced = true
		}
	}
	return all
}
