package evidence

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/board"
)

// detail is one consumer in an agent's report. It is used only to name what a gate waits for, and is stored in
// snapshots.
type detail struct {
	Name, Pod, Why string   `json:",omitempty"`
	Generation     uint64   `json:",omitempty"`
	Issuers        []uint64 `json:",omitempty"` // as from issuerOf
	Disconnected   bool     `json:",omitempty"`
}

// detailsOf returns up to limit consumers of a report, and the number of the others.
func detailsOf(m *chanceryv1.ConsumersState, limit int) (all []detail, omitted int) {
	reported := m.GetDetails()
	if len(reported) == 0 { // older agents name only a sample, without issuers
		for _, c := range m.GetLagging() {
			all = append(all, detail{
				Name: c.GetName(), Pod: podOfConsumer(c.GetName()), Why: c.GetWhy(), Generation: c.GetGeneration(),
				Issuers: []uint64{0},
			})
		}
		return all, 0
	}
	all = make([]detail, min(len(reported), limit))
	for i := range all {
		c := reported[i]
		all[i] = detail{
			Name: bounded(c.GetName(), maxName), Pod: bounded(c.GetPod(), maxName), Why: bounded(c.GetWhy(), maxWhy),
			Generation: c.GetGeneration(), Disconnected: !c.GetConnected(),
		}
		for _, id := range c.GetIssuers()[:min(len(c.GetIssuers()), maxHeld)] {
			all[i].Issuers = append(all[i].Issuers, issuerOf(id))
		}
	}
	return all, len(reported) - len(all) + int(m.GetOmitted())
}

// bounded is shorten for text that is kept: it does not retain the rest.
func bounded(s string, most int) string {
	if len(s) <= most {
		return s
	}
	return strings.Clone(shorten(s, most))
}

// podOfConsumer returns the pod in the name of a node agent's consumer, which is "pod NAMESPACE/NAME, pid N".
func podOfConsumer(name string) string {
	rest, is := strings.CutPrefix(name, "pod ")
	if !is {
		return ""
	}
	pod, _, _ := strings.Cut(rest, ",")
	return pod
}

// lagging returns the consumers of a report that have not reached the goal, each with a reason. Connected ones come
// first, because they are the ones that an override is sure to break.
func (x *statement) lagging(a *aim) (all []detail) {
	const oldSVID = "still has an SVID from the old issuer"
	leaves := a.leaves(x.held) > 0
	for _, d := range x.details {
		switch {
		case d.Generation < a.generation:
			d.Why = cmp.Or(d.Why, "its agent has not applied the new roots")
		case leaves && slices.ContainsFunc(d.Issuers, a.isLeaving):
			d.Why = cmp.Or(d.Why, oldSVID)
		default:
			continue
		}
		all = append(all, d)
	}
	for _, issuer := range a.leave { // the agent also holds SVIDs that no process has fetched
		pod := x.pods[issuer]
		if pod != "" && !slices.ContainsFunc(all, func(d detail) bool { return d.Pod == pod }) {
			all = append(all, detail{Name: "pod " + pod, Pod: pod, Why: oldSVID})
		}
	}
	slices.SortStableFunc(all, func(a, b detail) int { return cmp.Compare(a.rank(), b.rank()) })
	if x.omitted > 0 && (leaves || x.low < a.generation) {
		all = append(all, detail{Name: fmt.Sprintf("up to %d other consumers", x.omitted), Why: "not listed by name"})
	}
	return all
}

func (d detail) rank() int {
	if d.Disconnected {
		return 1
	}
	return 0
}

// summary explains in one line of a status record why an agent is behind. It counts the consumers that do not fit.
func (x *statement) summary(a *aim) string {
	var parts []string
	switch {
	case x.blind:
		parts = append(parts, "its version does not report consumers, so it blocks the gate as long as it renews: "+
			"upgrade it, or override the gate")
	case x.stream != nil && a.kin && !x.kin:
		return "its version does not support trust domain migration: upgrade it"
	}
	if x.stream == nil {
		parts = append(parts, fmt.Sprintf("disconnected since %s; its last reported certificate expires at %s",
			moment(x.at), stamp(x.until(a.now))))
	}
	lagging := x.lagging(a)
	for _, d := range lagging {
		if x.stream != nil {
			d.Name += ": " + d.Why
		}
		parts = append(parts, d.Name)
	}
	if len(parts) == 0 {
		issuers := "issuers"
		if len(x.held) == 1 {
			issuers = "issuer"
		}
		return fmt.Sprintf("its consumers have bundle generation %d and certificates from %d %s",
			x.low, len(x.held), issuers)
	}
	const room = board.MaxWhy - len("; and 1000 more")
	line := shorten(parts[0], room)
	for i, p := range parts[1:] {
		if len(line)+len("; ")+len(p) > room {
			return fmt.Sprintf("%s; and %d more", line, len(parts)-1-i)
		}
		line += "; " + p
	}
	return line
}
