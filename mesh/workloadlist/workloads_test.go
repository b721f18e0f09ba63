package workloadlist

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/policy"
)

// deployments returns two pods for each of n Deployments, sorted.
func deployments(n int) (pods []policy.Workload) {
	for i := range 2 * n {
		pods = append(pods, policy.Workload{Namespace: "shop", Name: fmt.Sprintf("w%06d-abc-%d", i/2, i%2),
			Labels: map[string]string{"pod-template-hash": "abc"}})
	}
	return pods
}

func names(pods []policy.Workload) (out []string) {
	for _, p := range pods {
		out = append(out, p.Name)
	}
	return out
}

func TestAPageHasAllPodsOfItsWorkloadsInAnyOrderOfArrival(t *testing.T) {
	sorted := deployments(101)
	pods := deployments(101)
	cursor := WorkloadKey("shop/w000050", &sorted[100], nil)
	random := rand.New(rand.NewPCG(1, 2))
	for _, c := range []struct {
		limit uint32
		want  int // workloads
	}{{0, 50}, {1, 1}, {7, 7}, {25, 25}, {49, 49}, {50, 50}, {51, 50}, {1 << 31, 50}, {math.MaxUint32, 50}} {
		for round := range 20 {
			random.Shuffle(len(pods), func(i, j int) { pods[i], pods[j] = pods[j], pods[i] })
			q := &chanceryv1.WorkloadQuery{Cursor: cursor, Limit: c.limit, Backward: round%2 == 1}
			want := sorted[102 : 102+2*c.want]
			if q.Backward {
				want = sorted[100-2*c.want : 100]
			}
			got, sum, err := SelectWorkloads(q, slices.Values(pods), nil)
			if err != nil {
				t.Fatal(err)
			}
			if !slices.Equal(names(got), names(want)) {
				t.Fatalf("%v: got %v, want %v", q, names(got), names(want))
			}
			if n := len(sum.Before) + len(sum.After); n != 101 {
				t.Fatalf("%v: the summary has %d workloads, want 101", q, n)
			}
		}
	}
}

// The console's limit of 50 is the baseline. In descending order, each workload enters the page.
func BenchmarkSelectWorkloads(b *testing.B) {
	pods := deployments(75_000)
	slices.Reverse(pods)
	for _, limit := range []uint32{50, 30_000, 0} {
		b.Run(fmt.Sprint("limit=", limit), func(b *testing.B) {
			for b.Loop() {
				if _, _, err := SelectWorkloads(&chanceryv1.WorkloadQuery{Limit: limit}, slices.Values(pods), nil); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
