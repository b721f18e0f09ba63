package hub

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
)

func TestReleasesAreValidated(t *testing.T) {
	const pseudo = "v0.8.1-0.20270104185621-4805eb6b0123+dirty"
	for reported, want := range map[string]string{
		"0.9.0": "0.9.0", "devel": "devel", pseudo: pseudo,
		"0.9.0\n": "other", "\x1b[2J": "other", "<b>": "other", "1 (9), 2": "other", strings.Repeat("1", 65): "other",
	} {
		if got := validRelease(reported); got != want {
			t.Errorf("%q is shown as %q", reported, got)
		}
	}
}

func TestClaimsAreBoundedAndReplaced(t *testing.T) {
	h, dial := start(t)
	findings := []*chanceryv1.AgentFinding{{Id: "key.failed", Text: "forged"}}
	for range 100 {
		findings = append(findings, &chanceryv1.AgentFinding{
			Id: syncwire.TokenExpiring, Text: "a\x1b\n\u202e\"`b" + strings.Repeat("x", 1000),
			Hurts: &timestamppb.Timestamp{Seconds: 1 << 60},
		})
	}
	stream := dial("a")
	send(t, stream, &chanceryv1.SyncRequest{Release: "0.9.0", Findings: findings})
	until(t, "the report", func() bool { return len(h.Agents()) == 1 })
	a := h.Agents()[0]
	all := a.Claims(time.Hour)
	if a.Release != "0.9.0" || len(all) != 1 || all[0].ID != syncwire.TokenExpiring || all[0].Hurts != nil {
		t.Fatal(a.Release, all)
	}
	if got := all[0].Text; !strings.HasPrefix(got, "a   ''bx") || len(got) > syncwire.MaxFindingText {
		t.Errorf("the text is %q", got)
	}
	a.NodeMode = true
	if a.Claims(time.Hour) != nil {
		t.Error("a pod that only pretends to be a node agent speaks for its node")
	}
	a.Origin.NodeAgent = true
	if a.Claims(time.Hour) == nil {
		t.Error("a node agent has no claims")
	}
	send(t, stream, new(chanceryv1.SyncRequest))
	until(t, "the next report", func() bool { return h.Agents()[0].Claims(time.Hour) == nil })
}

func TestAClaimHurtsWhenNeitherTokenNorCertificateCounts(t *testing.T) {
	at := func(seconds int64) *timestamppb.Timestamp { return &timestamppb.Timestamp{Seconds: seconds} }
	for _, c := range []struct {
		hurts, attested *timestamppb.Timestamp
		want            int64
	}{{nil, nil, 0}, {at(500), nil, 500}, {at(500), at(490), 550}, {at(500), at(100), 500}, {nil, at(100), 160}} {
		a := Agent{findings: []*chanceryv1.AgentFinding{{Hurts: c.hurts, Attested: c.attested}}}
		if got := a.Claims(time.Minute)[0].Hurts.GetSeconds(); got != c.want {
			t.Errorf("%v: got %d", c, got)
		}
	}
}
