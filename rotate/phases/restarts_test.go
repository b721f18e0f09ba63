package phases

import (
	"errors"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/ca/document"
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
