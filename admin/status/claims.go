package status

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// claimant is an agent with one of its own findings.
type claimant struct {
	name string
	*adminv1.AgentClaim
}

// judgeClaims reports the agents' own findings, one for each ID. Any pod can run an agent, so the result is always the
// warning agent.reported, and an agent's text is only quoted.
func judgeClaims(agents []*adminv1.SurveyedAgent) (findings []health.Finding) {
	byID := map[string][]claimant{}
	for _, a := range agents {
		for _, c := range a.GetClaims() {
			byID[c.GetId()] = append(byID[c.GetId()], claimant{a.GetName(), c})
		}
	}
	for _, id := range slices.Sorted(maps.Keys(byID)) {
		all := byID[id]
		findings = append(findings, health.Found("agent.reported", health.Warning,
			text.Count(len(all), "agent"), "reported %s: %s", id, describeClaimants(all)))
	}
	return findings
}

// describeClaimants names the first few, the most urgent first, and quotes equal texts once.
func describeClaimants(all []claimant) string {
	slices.SortFunc(all, func(a, b claimant) int {
		return cmp.Or(cmp.Compare(a.GetHurts().GetSeconds(), b.GetHurts().GetSeconds()), cmp.Compare(a.name, b.name))
	})
	named := fairSample(all, func(c claimant) string { return c.name })
	var texts []string
	names := map[string][]string{}
	for _, c := range named {
		texts = collect.AppendNew(texts, c.GetText())
		names[c.GetText()] = append(names[c.GetText()], c.name+Deadline(c.GetHurts()))
	}
	groups := collect.Map(texts, func(t string) string { return fmt.Sprintf("%q (%s)", t, strings.Join(names[t], "; ")) })
	return text.Sample(groups, len(groups)+len(all)-len(named))
}

// Deadline returns a clause with the time from which an agent's finding makes requests fail, or "" if there is none.
func Deadline(hurts *timestamppb.Timestamp) string {
	if hurts == nil {
		return ""
	}
	return ", whose requests fail from " + text.Time(hurts.AsTime())
}

// judgeAnnotations reports the pods that are refused an SVID because of their own annotation.
func judgeAnnotations(agents []*adminv1.SurveyedAgent) []health.Finding {
	var all []string
	for _, a := range agents {
		all = append(all, a.GetMisannotated()...)
	}
	if len(all) == 0 {
		return nil
	}
	all = collect.Distinct(all) // two agents may serve one pod
	named := fairSample(all, func(line string) string { name, _, _ := strings.Cut(line, ": "); return name })
	return []health.Finding{health.Found("pod.annotation", health.Warning, count(all, "pod"),
		"cannot get an SVID because of an annotation: %s", text.Sample(named, len(all)))}
}

// fairSample returns the items to name in one line. Nodes and machines come first, and then the namespaces take turns,
// so that one team's pods cannot crowd out the others. Otherwise the order is kept.
func fairSample[T any](all []T, name func(T) string) []T {
	// turns[0] has the nodes and machines, and turns[n] the nth item of each namespace.
	var turns [maxNamed + 1][]T
	taken := map[string]int{}
	for _, x := range all {
		turn := 0
		// The part before the last slash is the same for a namespace, in a pod's name and in a SPIFFE ID.
		if i := strings.LastIndex(name(x), "/"); i >= 0 {
			taken[name(x)[:i]]++
			turn = taken[name(x)[:i]]
		}
		if turn < len(turns) && len(turns[turn]) < maxNamed {
			turns[turn] = append(turns[turn], x)
		}
	}
	return slices.Concat(turns[:]...)[:min(len(all), maxNamed)]
}
