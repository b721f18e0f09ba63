package paging

import (
	"cmp"
	"encoding/binary"
	"encoding/hex"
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
		key := WorkloadKey(name, &p, volatile)
		before := key < q.Cursor || key == q.Cursor && !q.Backward
		if fingerprint := Fingerprint([]byte(key)); before {
			sum.Before = append(sum.Before, fingerprint)
		} else {
			sum.After = append(sum.After, fingerprint)
		}
		if before == q.Backward {
			page.add(key, p)
		}
	}
	sum.Before, sum.After, sum.Accounts = Distinct(sum.Before), Distinct(sum.After), Distinct(sum.Accounts)
	return page.sorted(), sum, nil
}

// WorkloadKey identifies and orders a workload: its NAMESPACE/NAME, a space, and a hash of its service account and
// labels. Only the listed volatile labels count. It is part of the admin API.
func WorkloadKey(name string, p *policy.Workload, volatile []string) string {
	buffer := make([]byte, 0, 256)
	sum := Fingerprint(append(buffer, p.ServiceAccount...))
	for key, value := range p.Labels {
		if distinguishes(key, volatile) { // a sum does not depend on the order
			sum += Fingerprint(append(append(append(buffer, key...), '='), value...))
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

// workloadPage holds the workloads that are nearest to the cursor so far.
type workloadPage struct {
	query *chanceryv1.WorkloadQuery
	keys  []string // sorted
	pods  map[string][]policy.Workload
}

func (w *workloadPage) add(key string, p policy.Workload) {
	if at, found := slices.BinarySearch(w.keys, key); !found {
		w.keys = slices.Insert(w.keys, at, key)
	}
	if len(w.keys) > limitOf(w.query) {
		at := len(w.keys) - 1
		if w.query.Backward {
			at = 0
		}
		farthest := w.keys[at]
		if w.keys = slices.Delete(w.keys, at, at+1); farthest == key {
			return
		}
		delete(w.pods, farthest)
	}
	w.pods[key] = append(w.pods[key], p)
}

func (w *workloadPage) sorted() (all []policy.Workload) {
	for _, key := range w.keys {
		slices.SortFunc(w.pods[key], func(a, b policy.Workload) int { return cmp.Compare(a.Name, b.Name) })
		all = append(all, w.pods[key]...)
	}
	return all
}

func limitOf(q *chanceryv1.WorkloadQuery) int {
	return int(min(cmp.Or(q.Limit, math.MaxInt32), math.MaxInt32))
}

// Nearest applies the limit of q to sorted keys that are all on one side of its cursor.
func Nearest(q *chanceryv1.WorkloadQuery, keys []string) []string {
	n := min(len(keys), limitOf(q))
	if q.Backward {
		return keys[len(keys)-n:]
	}
	return keys[:n]
}

// matchesPod searches the name of a pod's workload, its service account, and the labels that the workload keeps.
func (s *Search) matchesPod(workload string, p *policy.Workload, volatile []string) bool {
	if s.Matches(workload, p.ServiceAccount) {
		return true
	}
	for key, value := range p.Labels {
		if distinguishes(key, volatile) {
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
