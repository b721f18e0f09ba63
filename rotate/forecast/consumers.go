package forecast

import (
	"cmp"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/adminv1"
)

// MaxListed is the most consumers that a replica lists.
const MaxListed = 100_000

// Consumers joins the replicas' lists of consumers.
type Consumers struct {
	Now     []*adminv1.Laggard // lag in the current phase
	Later   []*adminv1.Laggard // a later phase may wait for them
	Omitted uint64             // from Now
	// OneDomain has the consumers that ask for the roots of only one trust domain. They would hold a migration until
	// they are corrected.
	OneDomain []*adminv1.Laggard
	// AllAnswered is set if every live replica has answered, and Foreseen if each has also given all of Later, and
	// nothing is omitted from Now.
	AllAnswered, Foreseen bool
}

// Join joins the answers, of which some may be nil.
func Join(answers []*adminv1.ListLaggingResponse) Consumers {
	c := Consumers{
		Now:   bestRows(answers, (*adminv1.ListLaggingResponse).GetLaggards),
		Later: bestRows(answers, (*adminv1.ListLaggingResponse).GetLater), AllAnswered: true,
		OneDomain: bestRows(answers, (*adminv1.ListLaggingResponse).GetOneDomain),
	}
	foreseen := map[string]bool{}
	var live []string
	for _, a := range answers {
		foreseen[a.GetReplica()] = a.GetForeseen()
		live = append(live, a.GetLiveReplicas()...)
		c.Omitted += a.GetOmitted()
	}
	c.Foreseen = len(live) > 0 && c.Omitted == 0
	for _, name := range live {
		complete, answered := foreseen[name]
		c.AllAnswered = c.AllAnswered && answered
		c.Foreseen = c.Foreseen && complete
	}
	return c
}

// bestRows describes each consumer by the rows of one replica: that to which it is connected, or else the one that has
// heard from it last.
func bestRows(
	answers []*adminv1.ListLaggingResponse, rowsOf func(*adminv1.ListLaggingResponse) []*adminv1.Laggard,
) (rows []*adminv1.Laggard) {
	best := map[uint64][]*adminv1.Laggard{}
	for _, a := range answers {
		listed := map[uint64][]*adminv1.Laggard{}
		for _, l := range rowsOf(a) {
			listed[l.GetConsumer()] = append(listed[l.GetConsumer()], l)
		}
		for consumer, all := range listed {
			if known := best[consumer]; known == nil || moreInformative(all[0], known[0]) {
				best[consumer] = all
			}
		}
	}
	for _, all := range best {
		rows = append(rows, all...)
	}
	slices.SortFunc(rows, func(a, b *adminv1.Laggard) int {
		return cmp.Or(cmp.Compare(a.Machine, b.Machine), cmp.Compare(a.Node, b.Node), cmp.Compare(a.Pod, b.Pod),
			cmp.Compare(a.Name, b.Name), cmp.Compare(a.Process, b.Process), cmp.Compare(a.Consumer, b.Consumer))
	})
	return rows
}

// moreInformative reports whether row a describes a consumer better than b. It prefers a connected row, then one that
// names a process, then the later expiry.
func moreInformative(a, b *adminv1.Laggard) bool {
	switch {
	case a.GetConnected() != b.GetConnected():
		return a.GetConnected()
	case (a.GetProcess() == "") != (b.GetProcess() == ""):
		return a.GetProcess() != ""
	}
	return a.GetUntil().AsTime().After(b.GetUntil().AsTime())
}

// described returns the IDs of the agents and clients whose rows in Now are known to be current.
func (c Consumers) described() map[uint64]bool {
	all := map[uint64]bool{}
	for _, l := range c.Now {
		if c.AllAnswered || l.GetConnected() { // otherwise it may have moved to a replica that was not asked
			all[l.GetConsumer()] = true
		}
	}
	return all
}

// Unlisted counts the lagging consumers that Now may not describe, given how many agents and clients the gate counts.
func (c Consumers) Unlisted(behind uint64) uint64 {
	return max(c.Omitted, behind-min(behind, uint64(len(c.described()))))
}

// Who names a consumer by node and pod, or by machine, and with its program.
func Who(l *adminv1.Laggard) string {
	names := []string{l.Name, l.Workload, l.Process}
	switch {
	case l.Process == "" && !strings.Contains(l.Name, l.Pod):
		names = []string{l.Name, "pod " + l.Pod}
	case l.Machine != "" && l.Workload != "":
		names[0] = "machine " + l.Machine
	case l.Node != "" && l.Pod != "" && strings.HasPrefix(l.Process, "pod "+l.Pod):
		names = []string{"node " + l.Node, l.Process, l.Workload}
	}
	return strings.Join(slices.DeleteFunc(names, func(name string) bool { return name == "" }), ", ")
}
