package health

import (
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/ca/document"
)

var theft = time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)

// robbed returns the state that a recovery leaves.
func robbed() *document.DomainState {
	return &document.DomainState{
		Authorities: []document.Authority{
			{Kind: document.KindRoot, ID: "r", State: document.StateActive, Key: []byte("sealed"), Tainted: &theft},
			{Kind: document.KindIssuer, ID: "i", Root: "r", State: document.StateActive, Tainted: &theft},
		},
		Recovered: &document.Recovered{Time: theft}, BundleKey: &document.BundleKey{Public: make([]byte, 32)},
	}
}

// shown returns all text of the problems with an ID.
func shown(c advice.CA, id string, unknown bool, now time.Time) (text string) {
	peers := document.FederatedDomains{"b.example": {}, "inherited.example": {Actor: document.ActorParent}}
	for _, p := range JudgeTheft(c, peers, now) {
		if p.ID == id && (p.Severity == Unknown) == unknown {
			text += p.Subject + " " + p.Problem + " " + p.Remedy
		}
	}
	return text
}

func TestProblemsLeadARecoveryToItsEnd(t *testing.T) {
	c := advice.CA{Setup: advice.Setup{PeerRefresh: time.Minute}, State: robbed()}
	s := c.State
	now := theft.Add(time.Minute)
	expect := func(id string, unknown bool, parts ...string) {
		t.Helper()
		got := shown(c, id, unknown, now)
		if len(parts) == 0 && got != "" {
			t.Errorf("unexpected %s: %s", id, got)
		}
		for _, part := range parts {
			if !strings.Contains(got, part) {
				t.Errorf("%s lacks %q: %s", id, part, got)
			}
		}
	}
	s.Downstream = []document.DownstreamServer{
		{Cluster: "east", Contact: theft.Add(-time.Minute)}, {Cluster: "west", Contact: now}, {Cluster: "new"},
	}
	s.Rotation = &document.Rotation{ID: "thiefs", Reason: document.ReasonCompromised, Started: theft, Paused: &theft}
	expect("recovery.unfinished", false, "step 2 of 3", "the new pin "+s.BundleKey.Pin(), "Run `"+advice.StolenRoot+" --deadline 2m`.")
	expect("recovery.absent-clusters", false, "1 of 3 clusters", ": east ")

	s.Rotation = &document.Rotation{ID: "own", Reason: document.ReasonCompromised, Started: now}
	expect("recovery.unfinished", false, "step 3 of 3", "Run `chancery rotate deadline 2m`.", "state export")
	s.Rotation.Deadline = now
	expect("recovery.unfinished", false, "Run `chancery rotate status -w`.")
	s.Rotation.Paused = &now
	expect("recovery.unfinished", false, "Run `chancery rotate resume`.")

	s.Past = []document.PastRotation{{Rotation: *s.Rotation, Outcome: "done", Ended: now}}
	s.Rotation = nil
	s.Authorities = nil
	expect("recovery.unfinished", false)
	expect("recovery.unfinished", true, "root: b.example; run `chancery trust refresh`")
	now = now.Add(time.Hour)
	expect("recovery.unfinished", true)
	expect("recovery.absent-clusters", false, ": east ")
	s.Downstream[0].Contact = now
	expect("recovery.absent-clusters", false)
}

func TestPeersAreNamedUntilTheyHadTimeToDropTheStolenRoot(t *testing.T) {
	ended := theft.Add(time.Hour)
	s := robbed()
	s.Authorities = nil
	s.Past = []document.PastRotation{{
		Rotation: document.Rotation{Reason: document.ReasonCompromised, Started: theft}, Outcome: "done", Ended: ended,
	}}
	for _, c := range []struct {
		refresh, lasts time.Duration
		command        string
	}{{5 * time.Minute, 25 * time.Minute, "trust refresh"}, {0, 24 * time.Hour, "trust import"}} {
		ca := advice.CA{Setup: advice.Setup{PeerRefresh: c.refresh}, State: s}
		if got := shown(ca, "recovery.unfinished", true, ended.Add(c.lasts)); !strings.Contains(got, c.command) {
			t.Errorf("%+v: at the limit, status says %q", c, got)
		}
		if got := shown(ca, "recovery.unfinished", true, ended.Add(c.lasts+time.Second)); got != "" {
			t.Errorf("%+v: past the limit, status says %q", c, got)
		}
	}
}
