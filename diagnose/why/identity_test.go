package why

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestDiagnoseIdentity(t *testing.T) {
	pod := func(change func(*podFacts)) *identityUser {
		s := healthy()
		change(s)
		report := Diagnose(s.Facts, nil)
		return &identityUser{podOrMachine: podOrMachine{name: "foo/web-1"}, holds: true, report: &report}
	}
	good := pod(func(*podFacts) {})
	ztunnel := pod(func(s *podFacts) { s.SpiffeId = "spiffe://example.org/ztunnel" })
	ztunnel.direct = true
	stuck := pod(func(s *podFacts) { s.NotReady = "disk" })
	for want, c := range map[string]struct {
		facts   identityFacts
		verdict Verdict
	}{
		"is in use":                  {identityFacts{users: []*identityUser{good}}, Healthy},
		"it is revoked":              {identityFacts{users: []*identityUser{good}, revoked: true}, Unhealthy},
		"no registration gives it":   {identityFacts{}, Unhealthy},
		"clients of replica b":       {identityFacts{silent: []string{"replica b"}}, Incomplete},
		"when every replica answers": {identityFacts{silent: []string{"replica b"}}, Incomplete},
		"2 more pods or machines":    {identityFacts{users: slices.Repeat([]*identityUser{good}, 7)}, Incomplete},
		"does not know the pod":      {identityFacts{users: []*identityUser{{holds: true}}}, Incomplete},
		"for another pod":            {identityFacts{users: []*identityUser{ztunnel}}, Incomplete},
		"web-1: the server cannot ":  {identityFacts{users: []*identityUser{stuck}}, Unhealthy},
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
	if r := Diagnose(s.Facts, nil); r.Settling || !r.agentAbsent {
		t.Errorf("got %+v", r)
	}
}

func TestAnUnusedIdentityIsBlamedOnAbsentAgentsFirst(t *testing.T) {
	stopped := &identityUser{report: &Report{agentAbsent: true}}
	running := &identityUser{report: &Report{}}
	for want, users := range map[string][]*identityUser{
		"get the machine's agent running": {stopped, stopped},
		"start the program":               {stopped, running},
	} {
		checks := diagnoseIdentity(&identityFacts{id: web, users: users}).Checks
		first := checks[slices.IndexFunc(checks, func(c Check) bool { return c.Status == Problem })]
		if !strings.HasPrefix(first.Fix, want) {
			t.Errorf("got %+v; want %q", first, want)
		}
	}
}
