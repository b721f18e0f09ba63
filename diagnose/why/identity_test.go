package why

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestDiagnoseIdentity(t *testing.T) {
	pod := func(change func(*site)) *holder {
		s := healthy()
		change(s)
		report := Diagnose(s.Facts)
		return &holder{name: "foo/web-1", holds: true, report: &report}
	}
	good := pod(func(*site) {})
	ztunnel := pod(func(s *site) { s.SpiffeId = "spiffe://example.org/ztunnel" })
	ztunnel.direct = true
	stuck := pod(func(s *site) { s.NotReady = "disk" })
	for want, c := range map[string]struct {
		facts   identityFacts
		verdict Verdict
	}{
		"is in use":                  {identityFacts{holders: []*holder{good}}, Healthy},
		"it is revoked":              {identityFacts{holders: []*holder{good}, revoked: true}, Unhealthy},
		"no registration gives it":   {identityFacts{}, Unhealthy},
		"clients of replica b":       {identityFacts{silent: []string{"replica b"}}, Incomplete},
		"when every replica answers": {identityFacts{silent: []string{"replica b"}}, Incomplete},
		"2 more pods or machines":    {identityFacts{holders: slices.Repeat([]*holder{good}, 7)}, Incomplete},
		"does not know the pod":      {identityFacts{holders: []*holder{{holds: true}}}, Incomplete},
		"for another pod":            {identityFacts{holders: []*holder{ztunnel}}, Incomplete},
		"web-1: the server cannot ":  {identityFacts{holders: []*holder{stuck}}, Unhealthy},
	} {
		c.facts.id = web
		if got := diagnoseIdentity(&c.facts); got.Verdict != c.verdict || !strings.Contains(fmt.Sprint(got), want) {
			t.Errorf("got %+v; want %s with %q", got, c.verdict, want)
		}
	}
}

func TestAnAbsentAgentIsNoUpdateOnItsWay(t *testing.T) {
	s := healthy()
	s.Agents = nil
	if r := Diagnose(s.Facts); r.Settling || !r.agentAbsent {
		t.Errorf("got %+v", r)
	}
}

func TestAnUnusedIdentityIsBlamedOnAbsentAgentsFirst(t *testing.T) {
	stopped := &holder{report: &Report{agentAbsent: true}}
	running := &holder{report: &Report{}}
	for want, holders := range map[string][]*holder{
		"get the machine's agent running": {stopped, stopped},
		"start the program":               {stopped, running},
	} {
		checks := diagnoseIdentity(&identityFacts{id: web, holders: holders}).Checks
		first := checks[slices.IndexFunc(checks, func(c Check) bool { return c.Status == Problem })]
		if !strings.HasPrefix(first.Fix, want) {
			t.Errorf("got %+v; want %q", first, want)
		}
	}
}
