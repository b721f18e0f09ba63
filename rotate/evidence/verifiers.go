package evidence

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// This file tracks which program each consumer runs, so that a rotation can tell who accepts new algorithms.

const (
	// maxExamples is how many consumers of each program a status record names, and maxExample the length of a name.
	maxExamples = 3
	maxExample  = 145
)

// group is the consumers of an agent that run one program. It is stored in snapshots.
type group struct {
	Verifier string // see verifiers.Parse
	Count    int
	Name     string `json:",omitempty"` // of one of them; empty for the agent itself
}

// unknownProgram is shared by the reports that name no program.
var unknownProgram = []group{{Count: 1}}

// groupsOf summarizes a report.
func groupsOf(m *chanceryv1.ConsumersState) (all []group) {
	if m.GetVerifier() == "" && len(m.GetDetails()) == 0 && m.GetOmitted() == 0 {
		return unknownProgram
	}
	add := func(verifier, name string, n int) {
		id := verifiers.Parse(verifier).Class().ID()
		if i := slices.IndexFunc(all, func(g group) bool { return g.Verifier == id }); i >= 0 {
			all[i].Count += n
		} else {
			all = append(all, group{id, n, shortenCopy(name, maxName)})
		}
	}
	for _, c := range m.GetDetails() {
		add(c.GetVerifier(), c.GetName(), 1)
	}
	if n := int(m.GetOmitted()); n > 0 {
		add("", text.Count(n, "consumer")+" beyond the limit of a report", n)
	}
	add(m.GetVerifier(), "", 1)
	return all
}

// verifier returns the program of a client, as far as its API shows that.
func (c *Client) verifier() string {
	switch {
	case c == nil:
		return ""
	case c.FixedRoots:
		return verifiers.Linkerd
	case c.API == "istio" && c.Exact:
		return verifiers.Ztunnel
	case c.API == "istio":
		return verifiers.Istio
	case c.API == "" && c.Cluster == "": // an admin's command
		return self
	}
	return ""
}

// self identifies Chancery's own verifier.
var self = verifiers.Self().Class().ID()

func (e *entry) connected() bool {
	return slices.ContainsFunc(e.reports, func(x report) bool { return x.stream != nil })
}

// verifiesHere reports whether this replica counts a consumer's programs. It does not if the consumer is excluded, or
// if another replica has heard from it since and so counts it. The caller holds mu and the shard.
func (l *Ledger) verifiesHere(consumer uint64, e *entry, v verdict) bool {
	switch {
	case e.connected():
		return !e.isStandIn
	// A client without certificates has renewed under another consumer ID.
	case !e.agent && len(e.issued) == 0, v.reason.Waits() && l.settledElsewhere(consumer):
		return false
	}
	return !v.isExcluded() && (v.reason != wait.Skipped || !l.isExcluded(e))
}

// census counts the consumers by program.
type census []programCount

type programCount struct {
	statusrecord.VerifierCount
	named []uint64 // the consumers in Names: those with the lowest IDs, so that the choice is stable
}

// add counts one entry. An agent that has not reported here adds nothing: it lags in every goal until it reports to
// some replica, which then counts it.
func (c *census) add(consumer uint64, e *entry) {
	if !e.agent {
		c.count(consumer, e, group{Verifier: e.holder.verifier(), Count: 1})
	}
	for i := range e.reports {
		for _, g := range e.reports[i].groups {
			c.count(consumer, e, g)
		}
	}
}

// count adds a group to its program's total, and keeps it as an example if its consumer ID is among the lowest.
func (c *census) count(consumer uint64, e *entry, g group) {
	i := slices.IndexFunc(*c, func(p programCount) bool { return p.Verifier == g.Verifier })
	if i < 0 {
		i = len(*c)
		*c = append(*c, programCount{VerifierCount: statusrecord.VerifierCount{Verifier: g.Verifier}})
	}
	p := &(*c)[i]
	p.Count += uint64(g.Count)
	if at, has := slices.BinarySearch(p.named, consumer); !has && at < maxExamples {
		keep := min(len(p.named), maxExamples-1)
		p.named = slices.Insert(p.named[:keep], at, consumer)
		p.Names = slices.Insert(p.Names[:keep], at, e.example(g))
	}
}

// example names a consumer of a group briefly.
func (e *entry) example(g group) string {
	name := cmp.Or(e.displayName(), "a client")
	switch {
	case strings.HasPrefix(g.Name, "pod "): // a node agent's consumer
		name = g.Name
	case e.agent && e.origin.PodName != "" && !e.origin.NodeAgent:
		name = "pod " + e.origin.PodName
	}
	if g.Name != "" && name != g.Name {
		name += ": " + g.Name
	}
	if e.agent && !e.connected() {
		name = "(disconnected) " + name
	}
	return shorten(strings.ReplaceAll(name, "\n", " "), maxExample)
}

// counts returns the census for a status record. It includes the server itself, so it is never empty. Programs beyond
// the limit count as unknown.
func (c census) counts() []statusrecord.VerifierCount {
	c.count(0, &entry{name: "the servers"}, group{Verifier: self, Count: 1})
	all := collect.Map(c, func(p programCount) statusrecord.VerifierCount { return p.VerifierCount })
	slices.SortFunc(all, func(a, b statusrecord.VerifierCount) int { return cmp.Compare(a.Verifier, b.Verifier) })
	// Merge programs into all[0], the unknown program, until the list fits. A program that rejects more than an unknown
	// one is kept, so that the gate still sees it.
	if len(all) > statusrecord.MaxVerifiers && all[0].Verifier != "" {
		all = slices.Insert(all, 0, statusrecord.VerifierCount{})
	}
	for i := len(all) - 1; len(all) > statusrecord.MaxVerifiers; i-- {
		if verifiers.StricterThanUnknown(all[i].Verifier) {
			continue
		}
		all[0].Count += all[i].Count
		all[0].Names = append(all[0].Names, all[i].Names...)
		all = slices.Delete(all, i, i+1)
	}
	return all
}

// eachVerifier calls f for every consumer whose programs this replica counts.
func (l *Ledger) eachVerifier(now time.Time, f func(consumer uint64, e *entry, v verdict)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	a := l.targetOf(l.goal, now)
	a.skips = false
	l.eachClassified(a, func(consumer uint64, e *entry, v verdict) {
		if v.mayRun() && l.verifiesHere(consumer, e, v) {
			f(consumer, e, v)
		}
	})
}

// Verifiers counts this replica's consumers by program now. Its status record may be some seconds older.
func (l *Ledger) Verifiers(now time.Time) []statusrecord.VerifierCount {
	var c census
	l.eachVerifier(now, func(consumer uint64, e *entry, _ verdict) { c.add(consumer, e) })
	return c.counts()
}

// Unfit returns up to limit consumers that are not known to accept some features, and counts the others.
func (l *Ledger) Unfit(needs verifiers.Features, now time.Time, limit int) (all []Laggard, omitted int) {
	l.eachVerifier(now, func(consumer uint64, e *entry, v verdict) {
		entryRow := e.locate(Laggard{
			Consumer: consumer, Name: e.displayName(), Until: time.Unix(int64(v.lastExpiry), 0),
			Connected: e.connected(),
		})
		add := func(verifier, process, pod string) {
			program := verifiers.Parse(verifier)
			one := entryRow
			d := program.Check(needs)
			if d.OK() {
				return
			} else if len(all) >= limit {
				omitted++
				return
			}
			one.Process = process
			one.Why = program.String() + " " + d.String()
			if pod != "" {
				one.Pod = pod
				one.PodKey = 0
			}
			all = append(all, one)
		}
		if !e.agent {
			add(e.holder.verifier(), "", "")
		}
		for i := range e.reports {
			e.reports[i].eachProgram(add)
		}
	})
	return all, omitted
}

// eachProgram calls f for each consumer that a report describes, and once for the rest of each group.
func (x *report) eachProgram(f func(verifier, process, pod string)) {
	for _, g := range x.groups {
		left := g.Count
		for _, d := range x.details {
			if verifiers.Parse(d.Verifier).Class().ID() == g.Verifier {
				f(d.Verifier, d.Name, d.Pod)
				left--
			}
		}
		switch {
		case left == g.Count && left == 1:
			f(g.Verifier, g.Name, "")
		case left > 0:
			f(g.Verifier, text.Count(left, "other consumer"), "")
		}
	}
}
