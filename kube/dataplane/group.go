package dataplane

import (
	"slices"
	"strings"
)

// MaxExamples is how many workloads a Group names.
const MaxExamples = 3

// Group counts workloads, and keeps the first few names.
type Group struct {
	Workloads int      `json:"workloads"`
	Examples  []string `json:"examples,omitempty"` // sorted
}

// One returns the group of one workload.
func One(name string) Group { return Group{1, []string{name}} }

// With returns the group with one more pod. It allocates only if the pod becomes an example, or is in another namespace
// than the last example.
func (g Group) With(namespace, name string) Group {
	if len(g.Examples) == MaxExamples {
		last := g.Examples[MaxExamples-1]
		if space, rest, ok := strings.Cut(last, "/"); ok && space == namespace && rest < name {
			g.Workloads++
			return g
		}
	}
	return g.Plus(One(namespace + "/" + name))
}

// Plus returns the union of two groups that have no workload in common.
func (g Group) Plus(other Group) Group {
	g.Workloads += other.Workloads
	for _, name := range other.Examples {
		if i, _ := slices.BinarySearch(g.Examples, name); i < MaxExamples {
			g.Examples = slices.Insert(slices.Clone(g.Examples), i, name)
			g.Examples = g.Examples[:min(len(g.Examples), MaxExamples)]
		}
	}
	return g
}
