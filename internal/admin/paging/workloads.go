package paging

import (
	"cmp"
	"iter"
	"math"
	"slices"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/workloads"
)

// SelectWorkloads returns the pods of the workloads that q selects. The policy objects, in JSON, decide which labels
// distinguish workloads. It keeps only the pods of the page, because a request that allocates much is slow while the
// server collects garbage.
func SelectWorkloads(
	q *chanceryv1.WorkloadQuery, pods iter.Seq[policy.Workload], objects [][]byte,
) ([]policy.Workload, *chanceryv1.WorkloadSummary, error) {
	search, err := NewSearch(q.GetSearch())
	if err != nil {
		return nil, nil, err
	}
	sum, volatile := new(chanceryv1.WorkloadSummary), volatileIn(objects)
	page := workloadPage{query: q, pods: map[string][]policy.Workload{}}
	for p := range pods {
		if sum.Pods++; q.WantAccounts {
			sum.Accounts = append(sum.Accounts, p.Namespace+"/"+p.ServiceAccount)
		}
		if q.Name != nil && !workloads.MayMatch(&p, *q.Name) {
			continue
		}
		name := workloads.NameOf(&p, volatile)
		if !search.matchesPod(name, &p, volatile) {
			continue
		}
		before := name < q.Cursor || name == q.Cursor && !q.Backward
		if key := Fingerprint([]byte(name)); before {
			sum.Before = append(sum.Before, key)
		} else {
			sum.After = append(sum.After, key)
		}
		if before == q.Backward {
			page.add(name, p)
		}
	}
	sum.Before, sum.After, sum.Accounts = Distinct(sum.Before), Distinct(sum.After), Distinct(sum.Accounts)
	return page.sorted(), sum, nil
}

// workloadPage holds the workloads that are nearest to the cursor so far.
type workloadPage struct {
	query *chanceryv1.WorkloadQuery
	names []string // sorted
	pods  map[string][]policy.Workload
}

func (w *workloadPage) add(name string, p policy.Workload) {
	if at, found := slices.BinarySearch(w.names, name); !found {
		w.names = slices.Insert(w.names, at, name)
	}
	if len(w.names) > limitOf(w.query) {
		at := len(w.names) - 1
		if w.query.Backward {
			at = 0
		}
		farthest := w.names[at]
		if w.names = slices.Delete(w.names, at, at+1); farthest == name {
			return
		}
		delete(w.pods, farthest)
	}
	w.pods[name] = append(w.pods[name], p)
}

func (w *workloadPage) sorted() (all []policy.Workload) {
	for _, name := range w.names {
		slices.SortFunc(w.pods[name], func(a, b policy.Workload) int { return cmp.Compare(a.Name, b.Name) })
		all = append(all, w.pods[name]...)
	}
	return all
}

func limitOf(q *chanceryv1.WorkloadQuery) int {
	return int(min(cmp.Or(q.Limit, math.MaxInt32), math.MaxInt32))
}

// Nearest applies the limit of q to sorted names that are all on one side of its cursor.
func Nearest(q *chanceryv1.WorkloadQuery, names []string) []string {
	n := min(len(names), limitOf(q))
	if q.Backward {
		return names[len(names)-n:]
	}
	return names[:n]
}

// matchesPod searches the name of a pod's workload, its service account, and the labels that the workload keeps.
func (s *Search) matchesPod(workload string, p *policy.Workload, volatile []string) bool {
	if s.Matches(workload, p.ServiceAccount) {
		return true
	}
	for key, value := range p.Labels {
		if !workloads.IsVolatile(key) || slices.Contains(volatile, key) {
			s.text = append(appendLower(s.text, key), '=')
			s.text = append(appendLower(s.text, value), ' ')
		}
	}
	return s.textMatches()
}

func volatileIn(objects [][]byte) (keys []string) {
	for _, o := range objects {
		keys = append(keys, workloads.VolatileIn(o)...)
	}
	return Distinct(keys)
}

// Distinct sorts values in place, and removes the duplicates.
func Distinct[T cmp.Ordered](values []T) []T {
	slices.Sort(values)
	return slices.Compact(values)
}
