package registry

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/internal/quota"
)

// list passes objects through a quotaFilter as a watch's list does.
func list(g *quotaFilter, all ...*Object) {
	l := g.listing()
	var cells []*decoded
	for _, o := range all {
		cells = append(cells, l.add(&decoded{Object: o}))
	}
	g.replace(cells)
}

func newFilter(limit quota.Cost, excess int) *quotaFilter {
	g := &quotaFilter{registry: New([]string{"c"}, rules), part: part{"c", rules}, limit: limit, excess: excess}
	list(g)
	return g
}

func TestOverQuotaClosesAndRecovers(t *testing.T) {
	g := newFilter(quota.Cost{Count: 2, Bytes: 1 << 20}, 1)
	g.registry.Exempt("root")
	for i, name := range []string{"a", "b", "c", "d"} {
		g.put(rule("n", name, i, ""))
		g.put(rule("root", name, i, ""))
	}
	g.put(rule("bank", "z", 9, ""))
	const root = ", root/a, root/b, root/c, root/d"
	expect(t, g.registry, "bank/z, n/closed *, n/a, n/b, n/closed c"+root)
	if s := g.registry.Invalid(); len(s) != 2 || !s[1].Closed || !strings.Contains(s[1].Errors[0].Message, "quota") {
		t.Errorf("invalid: %+v", s)
	}

	g.drop(Name{"n", "a"})
	if got := g.stale(); !slices.Equal(got, []string{"n"}) {
		t.Fatalf("stale: %v", got)
	}
	err := g.refill("n", func(visit func(*Object)) error {
		g.drop(Name{"n", "b"}) // the watch is ahead of the list
		for i, name := range []string{"b", "c", "d"} {
			visit(rule("n", name, i+1, ""))
		}
		return nil
	})
	if expect(t, g.registry, "bank/z, n/c, n/d"+root); err != nil || len(g.registry.Invalid()) > 0 {
		t.Errorf("invalid: %+v, error %v", g.registry.Invalid(), err)
	}
}

// TestLastValidVersionsCountAgainstTheQuota uses the real quota.
func TestLastValidVersionsCountAgainstTheQuota(t *testing.T) {
	g := newFilter(limitOf(rules), maxExcess)
	for i := range 8 {
		g.put(rule("n", fmt.Sprint(i), i, padding(1<<20)))
		g.put(rule("n", fmt.Sprint(i), i, `, "bad": true`))
	}
	expect(t, g.registry, "n/0, n/1, n/2, n/closed 3, n/closed 4, n/closed 5, n/closed 6, n/closed 7")
	if saved := g.registry.Save(); len(saved) != 3 {
		t.Errorf("%d objects are saved", len(saved))
	}
}

func TestListIsBoundedWhileItIsRead(t *testing.T) {
	q := limitOf(rules)
	l := newFilter(q, maxExcess).listing()
	var cells []*decoded
	for i := q.Count + maxExcess + 100; i > 0; i-- {
		cells = append(cells, l.add(&decoded{Object: rule("n", fmt.Sprintf("%05d", i), 0, "")}))
	}
	kept := 0
	whole := 0
	for _, d := range cells {
		if d.Object != nil {
			if kept++; d.data != nil {
				whole++
			}
		}
	}
	if whole != q.Count || kept != q.Count+maxExcess {
		t.Errorf("%d objects are kept, %d of them whole", kept, whole)
	}
}

// TestQuotaDoesNotDependOnOrder compares a replica that saw every change, and one that lists in any order, with the
// rule itself.
func TestQuotaDoesNotDependOnOrder(t *testing.T) {
	q := quota.Cost{Count: 5, Bytes: 5000}
	excess := 3
	type version struct{ second, pad int }
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 0))
		g := newFilter(q, excess)
		cluster := map[string]version{}
		current := func() (all []*Object) {
			for _, name := range slices.Sorted(maps.Keys(cluster)) {
				all = append(all, rule("n", name, cluster[name].second, padding(cluster[name].pad)))
			}
			random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
			return all
		}
		for step := range 60 {
			name := string(rune('a' + random.IntN(14)))
			if _, exists := cluster[name]; exists && random.IntN(60) < step {
				delete(cluster, name)
				g.drop(Name{"n", name})
			} else {
				cluster[name] = version{random.IntN(4), random.IntN(3) * random.IntN(700)}
				g.put(rule("n", name, cluster[name].second, padding(cluster[name].pad)))
			}
			for _, namespace := range g.stale() {
				err := g.refill(namespace, func(visit func(*Object)) error {
					for _, o := range current() {
						visit(o)
					}
					return nil
				})
				if err != nil || len(g.stale()) > 0 {
					t.Fatalf("seed %d, step %d: still stale, error %v", seed, step, err)
				}
			}
			listed := newFilter(q, excess)
			list(listed, current()...)
			if want := withinQuota(q, excess, current()); values(g.registry) != want || values(listed.registry) != want {
				t.Fatalf("seed %d, step %d:\nwatched %s\nlisted  %s\nwant    %s",
					seed, step, values(g.registry), values(listed.registry), want)
			}
		}
	}
}

// withinQuota returns what values should show for a namespace's objects.
func withinQuota(q quota.Cost, excess int, all []*Object) string {
	slices.SortFunc(all, byAge)
	effect := map[string]string{}
	bytes := 0
	closed := 0
	for i, o := range all {
		name := o.Name.Name
		if bytes += o.size; i < q.Count && bytes <= q.Bytes {
			effect[name] = "n/" + name
		} else if closed++; closed <= excess {
			effect[name] = "n/closed " + name
		} else {
			effect[standInName] = "n/closed *"
		}
	}
	var out []string
	for _, name := range slices.Sorted(maps.Keys(effect)) {
		out = append(out, effect[name])
	}
	return strings.Join(out, ", ")
}
