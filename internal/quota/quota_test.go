package quota

import (
	"cmp"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
)

type object struct {
	created, name int
	cost          Cost
}

var limit = Cost{Count: 6, Bytes: 100}

func byAge(x, y *object) int { return cmp.Or(x.created-y.created, x.name-y.name) }

func newAdmission() *Admission[object] {
	return &Admission[object]{Limit: limit, ByAge: byAge, Cost: func(o *object) Cost { return o.cost }}
}

// randomCost is sometimes nothing, and sometimes more than the whole limit.
func randomCost(random *rand.Rand) Cost {
	return Cost{random.IntN(3), random.IntN(3) * random.IntN(20) * (1 + 9*(random.IntN(20)/19))}
}

// histories creates, updates, recreates and deletes random objects. It calls check after each change, with the objects
// that exist and those that the admission has reported as admitted.
func histories(t *testing.T, check func(l *Admission[object], live []*object, reported map[*object]bool) bool) {
	for seed := range uint64(100) {
		random := rand.New(rand.NewPCG(seed, 0))
		l := newAdmission()
		live := map[int]*object{}
		reported := map[*object]bool{}
		sum := Cost{}
		for step := range 100 {
			name := random.IntN(12)
			old := live[name]
			now := &object{random.IntN(5), name, randomCost(random)}
			if old != nil && random.IntN(2) == 0 {
				now.created = old.created
			}
			live[name] = now
			if random.IntN(150) < step {
				now = nil
				delete(live, name)
			}
			moves := map[*object]int{}
			l.Replace(old, now, func(o *object, admitted bool) {
				moves[o]++
				if reported[o] == admitted || moves[o] > 1 {
					t.Fatalf("seed %d, step %d: %v is reported, but has not changed sides", seed, step, o)
				}
				if admitted {
					reported[o] = true
					sum = sum.Plus(o.cost)
				} else {
					delete(reported, o)
					sum = sum.Minus(o.cost)
				}
				if !sum.Within(limit) {
					t.Fatalf("seed %d, step %d: the reported objects take %v", seed, step, sum)
				}
			})
			all := slices.SortedFunc(maps.Values(live), byAge)
			if sum != l.Used() || !check(l, all, reported) {
				t.Fatalf("seed %d, step %d: %d of %d objects are admitted, and take %v", seed, step,
					len(l.Admitted()), len(all), l.Used())
			}
		}
	}
}

func TestAdmissionAdmitsTheOldestThatFit(t *testing.T) {
	over := 0
	histories(t, func(l *Admission[object], live []*object, _ map[*object]bool) bool {
		n := 0
		count := 0
		bytes := 0
		for _, o := range live {
			count += o.cost.Count
			bytes += o.cost.Bytes
			if count <= limit.Count && bytes <= limit.Bytes {
				n++
			}
		}
		over += min(len(live)-n, 1)
		return slices.Equal(l.All(), live) && slices.Equal(l.Admitted(), live[:n]) &&
			slices.Equal(l.Refused(), live[n:])
	})
	if over < 1000 || over > 9000 {
		t.Errorf("%d of 10,000 states are over the limit; want many of both kinds", over)
	}
}

func TestAdmissionReportsExactlyWhoChangedSides(t *testing.T) {
	histories(t, func(l *Admission[object], live []*object, reported map[*object]bool) bool {
		return len(reported) == len(l.Admitted()) &&
			!slices.ContainsFunc(live, func(o *object) bool { return reported[o] != l.Admits(o) })
	})
}

func TestOrderOfEventsDoesNotMatter(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	histories(t, func(l *Admission[object], live []*object, _ map[*object]bool) bool {
		listed := newAdmission()
		sums := Quota[string]{Limit: limit}
		for _, i := range random.Perm(len(live)) {
			listed.Replace(nil, live[i], func(*object, bool) {})
		}
		return slices.Equal(listed.Admitted(), l.Admitted()) &&
			!slices.ContainsFunc(live, func(o *object) bool { return sums.Add("n", o.cost) != l.Admits(o) })
	})
}

// Each namespace gets the same answers from a shared Quota as from a sum of its own.
func TestNamespacesDoNotInterfere(t *testing.T) {
	for seed := range uint64(100) {
		random := rand.New(rand.NewPCG(seed, 0))
		q := Quota[int]{Limit: limit}
		var taken [3][]Cost
		var sums [3]Cost
		for step := range 200 {
			n := random.IntN(len(sums))
			c := randomCost(random)
			fits := sums[n].Count+c.Count <= limit.Count && sums[n].Bytes+c.Bytes <= limit.Bytes
			switch {
			case len(taken[n]) > 0 && random.IntN(3) == 0:
				q.Release(n, taken[n][0])
				taken[n], sums[n] = taken[n][1:], sums[n].Minus(taken[n][0])
			case q.Fits(n, c) != fits || q.Take(n, c) != fits:
				t.Fatalf("seed %d, step %d: %v should fit beside %v: %t", seed, step, c, sums[n], fits)
			case fits:
				taken[n] = append(taken[n], c)
				sums[n] = sums[n].Plus(c)
			}
			most := Cost{
				max(sums[0].Count, sums[1].Count, sums[2].Count), max(sums[0].Bytes, sums[1].Bytes, sums[2].Bytes),
			}
			if got := [3]Cost{q.Used(0), q.Used(1), q.Used(2)}; got != sums || q.Fullest() != most {
				t.Fatalf("seed %d, step %d: charged %v, at most %v; want %v", seed, step, got, q.Fullest(), sums)
			}
		}
		for n := range sums {
			q.Set(n, Cost{})
		}
		if len(q.used) > 0 {
			t.Fatalf("seed %d: empty namespaces are kept: %v", seed, q.used)
		}
	}
}

func TestConcurrentCallersCannotExceedTheLimit(t *testing.T) {
	q := Quota[string]{Limit: Cost{Count: 1000}}
	var taken atomic.Int64
	var callers sync.WaitGroup
	for range 4 {
		callers.Go(func() {
			for range 1000 {
				if q.Take("n", Cost{Count: 1}) {
					taken.Add(1)
				}
			}
		})
	}
	if callers.Wait(); taken.Load() != 1000 || q.Fullest() != q.Limit {
		t.Errorf("%d are taken, and %v is charged", taken.Load(), q.Fullest())
	}
}

// BenchmarkUpdate changes one of as many pods as a namespace may have.
func BenchmarkUpdate(b *testing.B) {
	const pods = 25_000
	l := newAdmission()
	all := make([][2]*object, pods)
	l.Limit = Cost{Count: pods}
	for i := range all {
		all[i] = [2]*object{{created: i, cost: Cost{Count: 1}}, {created: i, cost: Cost{Count: 1}}}
		l.Replace(nil, all[i][0], func(*object, bool) {})
	}
	for i := 0; b.Loop(); i = (i + 7919) % pods {
		l.Replace(all[i][0], all[i][1], func(*object, bool) {})
		all[i][0], all[i][1] = all[i][1], all[i][0]
	}
}
