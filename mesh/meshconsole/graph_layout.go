package meshconsole

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
)

// edge joins two boxes. From and To are their centers, in percent of the graph's height.
type edge struct {
	permit
	Callee   string
	From, To float64
}

// layOut chooses the sources that get a box, and makes the edges. It sorts the boxes by the mean height of the
// workloads that they call, so that few edges cross.
func (g *graph) layOut() {
	for rank := range maxListed { // each workload's first caller, then each one's second, and so on
		for _, c := range g.Rows {
			if rank < len(c.Callers) && len(g.Sources) < graphSources && !slices.Contains(g.Sources, c.Callers[rank].source) {
				g.Sources = append(g.Sources, c.Callers[rank].source)
			}
		}
	}
	center := func(i, n int) float64 { return 100 * (float64(i) + 0.5) / float64(n) }
	sum := map[source]float64{}
	count := map[source]float64{}
	for i, c := range g.Rows {
		drawn := collect.Filter(c.Callers, func(p permit) bool { return slices.Contains(g.Sources, p.source) })
		if len(drawn) < len(c.Callers)+c.More {
			g.Cut = true
			drawn = append(drawn, permit{notDrawn, reachSome})
		}
		for _, p := range drawn {
			e := edge{permit: p, Callee: c.Name, To: center(i, len(g.Rows))}
			g.Edges = append(g.Edges, e)
			sum[p.source] += e.To
			count[p.source]++
		}
	}
	slices.SortStableFunc(g.Sources, func(a, b source) int { return cmp.Compare(sum[a]/count[a], sum[b]/count[b]) })
	if g.Cut {
		g.Sources = append(g.Sources, notDrawn)
	}
	for i, e := range g.Edges {
		g.Edges[i].From = center(slices.Index(g.Sources, e.source), len(g.Sources))
	}
}

// Path returns the edge as an SVG path.
func (e edge) Path() string {
	return fmt.Sprintf("M0 %.2f C50 %.2[1]f 50 %.2[2]f 100 %.2[2]f", e.From, e.To)
}
