package workloadlist

import (
	"cmp"
	"encoding/binary"
	"encoding/hex"
	"iter"
	"maps"
	"slices"

	"github.com/chancery-project/chancery/admin/paging"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/workloads"
)

// SelectWorkloads returns the pods of the workloads that q selects. The policy objects, in JSON, decide which labels
// distinguish workloads. It keeps only the pods of the page, because a request that allocates much is slow while the
// server collects garbage.
func SelectWorkloads(
	q *chanceryv1.WorkloadQuery, pods iter.Seq[policy.Workload], objects [][]byte,
) ([]policy.Workload, *chanceryv1.WorkloadSummary, error) {
	search, err := paging.NewSearch(q.GetSearch())
	if err != nil {
		return nil, nil, err
	}
	sum := new(chanceryv1.WorkloadSummary)
	volatile := volatileIn(objects)
	searched := func(label string) bool { return distinguishes(label, volatile) }
	page := workloadPage{query: q, pods: map[string][]policy.Workload{}}
	for p := range pods {
		sum.Pods++
		if q.WantAccounts {
			sum.Accounts = append(sum.Accounts, p.Namespace+"/"+p.ServiceAccount)
		}
		if (q.Name != nil && !workloads.MayMatch(&p, *q.Name)) || (q.Namespace != "" && p.Namespace != q.Namespace) {
			continue
		}
		name := workloads.NameOf(&p, volatile)
		if !search.MatchesLabeled(p.Labels, searched, name, p.ServiceAccount) {
			continue
		}
		key := WorkloadKey(name, &p, volatile)
		// The cursor's own workload is on no page: it counts as being on the side that the page does not come from.
		before := key < q.Cursor || (key == q.Cursor && !q.Backward)
		if fingerprint := paging.Fingerprint([]byte(key)); before {
			sum.Before = append(sum.Before, fingerprint)
		} else {
			sum.After = append(sum.After, fingerprint)
		}
		if before == q.Backward {
			page.add(key, p)
		}
	}
	sum.Before = collect.Distinct(sum.Before)
	sum.After = collect.Distinct(sum.After)
	sum.Accounts = collect.Distinct(sum.Accounts)
	return page.finish(), sum, nil
}

// WorkloadKey identifies and orders a workload: its NAMESPACE/NAME, a space, and a hash of its service account and
// labels. Of the volatile labels, only the listed ones are hashed. It is part of the admin API.
func WorkloadKey(name string, p *policy.Workload, volatile []string) string {
	buffer := make([]byte, 0, 256)
	sum := paging.Fingerprint(append(buffer, p.ServiceAccount...))
	for key, value := range p.Labels {
		if distinguishes(key, volatile) { // a sum does not depend on the order
			sum += paging.Fingerprint(append(append(append(buffer, key...), '='), value...))
		}
	}
	var hash [8]byte
	binary.BigEndian.PutUint64(hash[:], sum)
	return name + " " + string(hex.AppendEncode(buffer, hash[:]))
}

// distinguishes reports whether pods that differ in a label are different workloads.
func distinguishes(label string, volatile []string) bool {
	return !workloads.IsVolatile(label) || slices.Contains(volatile, label)
}

// workloadPage holds the workloads that are nearest to the cursor so far. It sorts only when it holds twice the limit,
// so that no limit makes it quadratic.
type workloadPage struct {
	query *chanceryv1.WorkloadQuery
	pods  map[string][]policy.Workload
	keys  []string // of the page at the last trim, sorted
}

func (w *workloadPage) add(key string, p policy.Workload) {
	if w.excludes(key) {
		return
	}
	w.pods[key] = append(w.pods[key], p)
	if limit := int64(w.query.Limit); limit > 0 && int64(len(w.pods)) >= 2*limit {
		w.trim()
	}
}

// excludes reports whether a key is farther from the cursor than all keys of the last trim.
func (w *workloadPage) excludes(key string) bool {
	if len(w.keys) == 0 {
		return false
	}
	if w.query.Backward {
		return key < w.keys[0]
	}
	return key > w.keys[len(w.keys)-1]
}

// trim drops the workloads beyond the limit.
func (w *workloadPage) trim() {
	w.keys = slices.Sorted(maps.Keys(w.pods))
	if w.query.Limit > 0 {
		w.keys = paging.Nearest(w.keys, w.query.Limit, w.query.Backward)
	}
	maps.DeleteFunc(w.pods, func(key string, _ []policy.Workload) bool { return w.excludes(key) })
}

// finish returns the pods of the page, in order.
func (w *workloadPage) finish() (all []policy.Workload) {
	w.trim()
	for _, key := range w.keys {
		slices.SortFunc(w.pods[key], func(a, b policy.Workload) int { return cmp.Compare(a.Name, b.Name) })
		all = append(all, w.pods[key]...)
	}
	return all
}

// volatileIn returns the volatile labels that any of the policy objects mentions.
func volatileIn(objects [][]byte) (keys []string) {
	for _, o := range objects {
		keys = append(keys, workloads.VolatileIn(o)...)
	}
	return collect.Distinct(keys)
}
