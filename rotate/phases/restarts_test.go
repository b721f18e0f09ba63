package phases

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
)

func TestRestartsGate(t *testing.T) {
	pod := func(roots ...string) LinkerdTrust { return LinkerdTrust{Namespace: "a", Name: "b", Roots: roots} }
	const distribute, reissue, retire = document.PhaseDistribute, document.PhaseReissue, document.PhaseRetire
	for _, c := range []struct {
		phase  document.Phase
		holder LinkerdTrust
		err    error
		want   string // empty if the gate passes
	}{
		{distribute, pod("old"), nil, "pod a/b: needs action: restart it; its Linkerd proxy lacks the new root"},
		{distribute, pod("old", "new"), nil, ""},
		{distribute, pod("another mesh"), nil, ""},
		{distribute, pod("old", "new"), errors.New("no watch"), "no watch"},
		{distribute, LinkerdTrust{ConfigMap: true, Roots: []string{"old"}}, nil, "update it"},
		{distribute, LinkerdTrust{Stale: true, Roots: []string{"old", "new"}}, nil, "started before"},
		{reissue, pod("old"), nil, "lacks the new root"},
		{retire, pod("old"), nil, "lacks the new root"},
		{retire, pod("old", "new"), nil, "still trusts"},
		{retire, pod("stolen", "new"), nil, "still trusts"},
		{retire, pod("new", "another mesh"), nil, ""},
	} {
		r := &document.Rotation{Kind: document.KindRoot, Phase: c.phase, FromRoot: "old", ToRoot: "new"}
		s := &document.DomainState{
			Rotation: r, Authorities: []document.Authority{{ID: "new"}},
			Past: []document.PastRotation{{Rotation: document.Rotation{FromRoot: "stolen", ToRoot: "old"}}},
		}
		if c.phase != retire {
			s.Authorities = append(s.Authorities, document.Authority{ID: "old"})
		}
		in := &phaseInput{rotation: r, state: s}
		in.evidence.LinkerdTrust = func() ([]LinkerdTrust, error) { return []LinkerdTrust{c.holder}, c.err }
		if g := restartsGate(in); g.Passed != (c.want == "") || !strings.Contains(strings.Join(g.Waiting, "\n"), c.want) {
			t.Errorf("%s, %+v: got %+v, want %q", c.phase, c.holder, g, c.want)
		}
		r.Kind = document.KindIssuer
		if restartsGate(in).Name != "" {
			t.Error("an issuer rotation waits for restarts")
		}
	}
}

// fakeRestarts is evidence about pods that does not change.
type fakeRestarts struct {
	report RestartsReport
	failed time.Time
}

func (f *fakeRestarts) Report(*document.DomainState, time.Time) RestartsReport { return f.report }

func (f *fakeRestarts) Failure(*document.Rotation, time.Time) (time.Time, string) {
	return f.failed, "Deployment a/web"
}

// A pause in retire cannot bring the old root back, but it keeps further pods from being evicted.
func TestAFailedRestartPausesRetire(t *testing.T) {
	now := time.Now()
	for _, c := range []struct {
		rotation document.Rotation
		pauses   bool
	}{
		{document.Rotation{Reason: document.ReasonRequested}, true},
		{document.Rotation{Reason: document.ReasonRequested, Back: true}, false},
		{document.Rotation{Reason: document.ReasonCompromised}, false},
	} {
		r := &c.rotation
		r.Kind, r.Phase, r.Started = document.KindRoot, document.PhaseRetire, now.Add(-time.Hour)
		s := &document.DomainState{Rotation: r}
		restarts := &fakeRestarts{failed: now}
		in := &phaseInput{doc: document.New(), state: s, rotation: r, now: now, evidence: Evidence{Restarts: restarts}}
		newFailureRule(in).apply(s)
		restarts.failed = time.Time{} // as for a new leader
		if newFailureRule(in).apply(s); (r.Paused != nil) != c.pauses || r.Held {
			t.Errorf("got %+v", r)
		}
	}
}

// The gate leaves a proxy whose pod has asked for restarts to that evidence.
func TestAskingPodsAreCountedOnce(t *testing.T) {
	r := &document.Rotation{Kind: document.KindRoot, Phase: document.PhaseDistribute, FromRoot: "old", ToRoot: "new"}
	in := &phaseInput{rotation: r, state: &document.DomainState{Rotation: r}}
	in.evidence.LinkerdTrust = func() ([]LinkerdTrust, error) {
		return []LinkerdTrust{{Namespace: "a", Name: "asks", Roots: []string{"old"}},
			{Namespace: "a", Name: "other", Roots: []string{"old"}}}, nil
	}
	in.evidence.Restarts = &fakeRestarts{report: RestartsReport{
		Total: 1, Lagging: 1, Waits: []wait.Wait{{Why: "restarting"}}, Covered: map[string]bool{"a/asks": true},
	}}
	if g := restartsGate(in); g.Passed || g.Have != 0 || g.Want != 2 || len(g.Waiting) != 2 {
		t.Errorf("got %+v", g)
	}
}
