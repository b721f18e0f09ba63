package policy

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/assert"
)

// shownRequests limits the requests printed per group.
const shownRequests = 10

// group holds one peer's requests to one port whose decisions change in the same way, by the same policies.
type group struct {
	result, head string
	labels       [2]string // Linkerd's, before and after
	requests     []string
}

// groups returns the groups, most important first.
func (r *diffJSON) groups() []*group {
	var all []*group
	known := map[string]*group{}
	for _, c := range r.Changes {
		to := c.To
		if c.Service != "" {
			to += " for Service " + c.Service
		}
		head := fmt.Sprintf("%s from %s: %s -> %s, %s (before: %s)", to, c.From, assert.OutcomeText(c.Old.Outcome),
			assert.OutcomeText(c.New.Outcome), because(c.New), because(c.Old))
		labels := [2]string{c.Old.Scope.String(), c.New.Scope.String()}
		key := head + labels[0] + "\n" + labels[1]
		g := known[key]
		if g == nil {
			g = &group{result: c.Result, head: head, labels: labels}
			known[key] = g
			all = append(all, g)
		}
		if c.Request != "" {
			g.requests = append(g.requests, c.Request)
		}
	}
	slices.SortStableFunc(all, func(a, b *group) int { return ranks[a.result] - ranks[b.result] })
	return all
}

// because names the policy and rule that decided, or gives the reason if none did.
func because(d policy.Decision) string {
	by := By(d)
	switch {
	case by == "":
		return "because " + d.Why
	case d.Rule < 0:
		return "by " + by + ", because " + d.Why
	}
	return "by " + by
}

func (r *diffJSON) print(out io.Writer) {
	p := Printer{Out: out}
	groups := r.groups()
	last := ""
	p.First(len(groups), "port and peer pairs", func(i int) {
		g := groups[i]
		if g.result != last {
			last = g.result
			p.Line("%s:", last)
		}
		p.Line("%s", g.head)
		for side, when := range []string{"before", "after"} {
			if g.labels[side] != "" {
				p.Line("  labels %s: %s", when, g.labels[side])
			}
		}
		for _, request := range text.First(g.requests, shownRequests) {
			p.Line("  %s", request)
		}
	})
	p.First(len(r.Incomplete), "INCOMPLETE workloads", func(i int) {
		p.Line("INCOMPLETE: the search for %s reached --max-steps, so there may be more changes", r.Incomplete[i])
	})
	p.First(len(r.Unattached), "policies that select no known workload", func(i int) {
		p.Line("note: %s selects no known workload, so it was not compared", r.Unattached[i])
	})
	p.Notes(r.Notes)
	externalChanged := false
	if r.External != nil {
		r.External.print(p)
		externalChanged = r.External.changed() > 0
	}
	// Print no summary if only external services have changed, or if no workload was compared.
	if (r.Unchanged == r.Workloads && externalChanged) || r.Workloads == 0 {
		return
	}
	if r.Unchanged == r.Workloads {
		p.Line("no changes: the same policies apply to %s", text.Count(r.Workloads, "workload"))
		return
	}
	n := r.changed()
	p.Line("%d of %s decision, over %s; %d of %s unchanged",
		n, text.Phrase(r.Tried, "request changes", "requests change"), text.Count(r.Pairs, "port and peer pair"),
		r.Unchanged, text.Phrase(r.Workloads, "workload is", "workloads are"))
	if n > 0 {
		var counts []string
		for _, c := range []struct {
			countJSON
			what string
		}{{r.NewlyDenied, "newly denied"}, {r.NewlyAllowed, "newly allowed"}, {r.NowAsked, "now decided by a provider"}} {
			counts = append(counts, fmt.Sprintf("%d %s (over %s)", c.Requests, c.what, text.Count(c.Pairs, "pair")))
		}
		p.Line("%s", strings.Join(counts, ", "))
	}
	if r.Omitted > 0 {
		p.Line("%s counted but not listed", text.Phrase(r.Omitted, "of them is", "of them are"))
	}
}

// changed returns the number of requests whose decision differs.
func (r *diffJSON) changed() int {
	return r.NewlyDenied.Requests + r.NewlyAllowed.Requests + r.NowAsked.Requests
}
