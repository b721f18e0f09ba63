package policy

import (
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// A feature is a part of the model that an agent must not ignore, because it would then allow what the policies deny.
// An encoded set names the features that it uses, and an agent that lacks one denies all traffic to that workload. Any
// other new field needs no feature: agents ignore the fields that they do not know.
type feature struct {
	name   string // in encoded sets, so it must never change
	usedBy func(*Set) bool
}

// features are those that this release implements.
var features = []feature{
	{"required-jwt", func(s *Set) bool { return len(RequiredRules(s.Requests)) > 0 }},
}

// kindUnsupported is the Ref.Kind of the denial that stands in for a set whose features an agent lacks.
const kindUnsupported = "UnsupportedPolicy"

// Features returns the names of the features that the set uses.
func (s *Set) Features() (names []string) {
	for _, f := range features {
		if f.usedBy(s) {
			names = append(names, f.name)
		}
	}
	return names
}

// unknownFeatures returns those of the names that this release does not implement.
func unknownFeatures(names []string) []string {
	return collect.Filter(names, func(name string) bool {
		return !slices.ContainsFunc(features, func(f feature) bool { return f.name == name })
	})
}

// Unsupported returns the set that replaces s at an agent that lacks some of its features. It denies everything, and
// needs no feature. Only the generation and the workload of s are read.
func (s *Set) Unsupported(lacking []string) *Set {
	denial := OverLimit(s.Workload.Namespace, fmt.Sprintf(
		"the agent denies all requests, because it lacks the policy feature %s; upgrade the agent, or remove that "+
			"feature from the policies", text.Clip(strings.Join(lacking, " and "), 100)))
	denial.Ref.Kind = kindUnsupported
	denial.Ref.Name = "upgrade-the-agent"
	return (&Set{Generation: s.Generation, Workload: s.Workload}).Denying(denial)
}

// WhyUnsupported returns the cause and the remedy for a result of Unsupported, and "" for any other set or nil.
func WhyUnsupported(set *Set) string { return whyReplaced(set, kindUnsupported) }
