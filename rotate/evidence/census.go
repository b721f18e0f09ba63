package evidence

import (
	"cmp"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust/verifiers"
)

const (
	// maxExamples is how many consumers of each program a status record names, and maxExample the length of a name.
	maxExamples = 3
	maxExample  = 145
)

// census counts the consumers by program, so that a rotation can tell who accepts new algorithms.
type census []programCount

type programCount struct {
	statusrecord.VerifierCount
	named []uint64 // the consumers in Names: those with the lowest IDs, so that the choice is stable
}

// add counts one entry. An agent that has not reported here adds nothing: it lags in every goal until it reports to
// some replica, which then counts it.
func (c *census) add(consumer uint64, e *entry) {
	if !e.isAgent {
		c.count(consumer, e, group{Verifier: e.client.caller.verifier(), Count: 1})
	}
	for i := range e.agent.reports {
		for _, g := range e.agent.reports[i].groups {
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
		p.Names = slices.Insert(p.Names[:keep], at, exampleName(e, g))
	}
}

// exampleName names a consumer of a group briefly.
func exampleName(e *entry, g group) string {
	name := cmp.Or(e.displayName(), "a client")
	switch {
	case strings.HasPrefix(g.Name, "pod "): // a node agent's consumer
		name = g.Name
	case e.isAgent && e.agent.origin.PodName != "" && !e.agent.origin.NodeAgent:
		name = "pod " + e.agent.origin.PodName
	}
	if g.Name != "" && name != g.Name {
		name += ": " + g.Name
	}
	if e.isAgent && !e.agent.connected() {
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
