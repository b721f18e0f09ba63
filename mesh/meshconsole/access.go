package meshconsole

import (
	"context"
	"maps"
	"net/url"
	"slices"

	"github.com/chancery-project/chancery/admin/paging"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/diagnose/console"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh/workloadlist"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/explain"
	"github.com/chancery-project/chancery/policy/workloads"
)

// target is a row of the list of workloads.
type target struct {
	Name, Account, Link string
	Labels              []string
	Set                 *policy.Set
	Notices             []notice
	// Continues is set if the row before has the same workload, whose pods differ in their ports or annotations.
	Continues bool

	workload *workloads.Workload
}

// access is the data of the page that lists the workloads with their policies.
type access struct {
	console.Listing[target]
	Enabled bool // false if the server has no workloads and policies to show
	Search  string
}

func loadAccess(ctx context.Context, exports *exportReader, visit *console.Visit, query url.Values) (any, error) {
	page, m, err := fetchTargets(ctx, exports, visit, "access", query,
		&chanceryv1.WorkloadQuery{Search: query.Get("q"), Limit: console.PageSize})
	return &access{page, m != nil, query.Get("q")}, err
}

// fetchTargets returns one page of workloads: the one after the cursor in the URL's parameter "after", or the one
// before the cursor in "before". It also returns the joined export, and no rows if that is nil.
func fetchTargets(
	ctx context.Context, exports *exportReader, visit *console.Visit, path string, query url.Values,
	q *chanceryv1.WorkloadQuery,
) (v console.Listing[target], _ *joinedExport, _ error) {
	q.Cursor = query.Get("after")
	if before := query.Get("before"); before != "" {
		q.Cursor = before
		q.Backward = true
	}
	m, err := exports.fetch(ctx, visit, q)
	if m != nil && len(m.workloads) == 0 && m.before+m.after > 0 { // the rows beyond the cursor are gone
		q.Cursor = ""
		q.Backward = false
		m, err = exports.fetch(ctx, visit, q)
	}
	if m == nil {
		return v, nil, err
	}
	// Workloads share a key only if their pods differ in more than labels. Each gets a row, but paging counts keys.
	byKey := map[string][]*workloads.Workload{}
	for _, w := range m.workloads {
		key := workloadlist.WorkloadKey(w.String(), &w.Workload, m.volatile)
		byKey[key] = append(byKey[key], w)
	}
	keys := paging.Nearest(slices.Sorted(maps.Keys(byKey)), q.Limit, q.Backward)
	if len(keys) == 0 {
		return v, m, nil
	}
	var rows []*workloads.Workload
	firsts := map[int]bool{} // the indexes of the rows that start a key
	for _, key := range keys {
		firsts[len(rows)] = true
		rows = append(rows, byKey[key]...)
	}
	for i, set := range m.sets(rows...) {
		v.Rows = append(v.Rows, m.targetOf(rows[i], set))
		v.Rows[i].Continues = !firsts[i]
	}
	// skipped is the number of workloads on earlier pages. A page that was read backward lies before the cursor itself.
	skipped := m.before
	if q.Backward {
		skipped -= len(keys)
	}
	v.First = skipped + 1
	v.Last = skipped + len(keys)
	v.Total = m.before + m.after
	v.LinkByCursor(int(q.Limit), path, query, keys[0], keys[len(keys)-1])
	return v, m, nil
}

func (m *joinedExport) targetOf(w *workloads.Workload, set *policy.Set) target {
	return target{Name: w.String(), Account: w.ServiceAccount, Labels: labelsOf(w), Set: set, workload: w,
		Notices: m.notices[workloadlist.WorkloadKey(w.String(), &w.Workload, m.volatile)],
		Link:    console.Link("workload", nil, "name", w.String(), "variant", variantOf(w))}
}

// IsOpen reports whether no policy restricts who may call the workload.
func (t target) IsOpen() bool { return explain.AuthorizationCoverage(t.Set) == explain.CoversNone }

func labelsOf(w *workloads.Workload) []string {
	return collect.Map(slices.Sorted(maps.Keys(w.Labels)), func(key string) string { return key + "=" + w.Labels[key] })
}
