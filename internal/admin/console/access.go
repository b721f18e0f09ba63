package console

import (
	"context"
	"maps"
	"net/url"
	"slices"

	"github.com/chancery-project/chancery/internal/admin/paging"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/workloads"
)

// target is a row of the list of workloads.
type target struct {
	Name, Account, Link string
	Labels              []string
	Set                 *policy.Set
}

type access struct {
	listing[target]
	Enabled bool
	Search  string
}

func loadAccess(ctx context.Context, f *fleet, query url.Values) (any, error) {
	m, err := askMesh(ctx, f)
	if m == nil {
		return new(access), err
	}
	search, err := paging.NewSearch(query.Get("q"))
	if err != nil {
		return nil, err
	}
	found := m.workloads
	if query.Get("q") != "" {
		found = slices.DeleteFunc(slices.Clone(found), func(w *workloads.Workload) bool {
			return !search.Matches(append(labelsOf(w), w.String(), w.ServiceAccount)...)
		})
	}
	l := paginate(found, "access", query)
	v := &access{Enabled: true, Search: query.Get("q"),
		listing: listing[target]{First: l.First, Last: l.Last, Total: l.Total, Previous: l.Previous, Next: l.Next}}
	for i, set := range m.sets(l.Rows...) {
		v.Rows = append(v.Rows, targetOf(l.Rows[i], set))
	}
	return v, nil
}

func targetOf(w *workloads.Workload, set *policy.Set) target {
	return target{Name: w.String(), Account: w.ServiceAccount, Labels: labelsOf(w), Set: set,
		Link: link("workload", nil, "name", w.String(), "variant", variantOf(w))}
}

func labelsOf(w *workloads.Workload) (out []string) {
	for _, key := range slices.Sorted(maps.Keys(w.Labels)) {
		out = append(out, key+"="+w.Labels[key])
	}
	return out
}
