package advice

import (
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

var theft = time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)

// robbed returns the state that a recovery leaves. With external, the root's key is elsewhere, and is not tainted.
func robbed(external bool) *document.DomainState {
	root := document.Authority{Kind: document.KindRoot, ID: "r", State: document.StateActive}
	if !external {
		root.Key = []byte("sealed")
		root.Tainted = &theft
	}
	issuer := document.Authority{Kind: document.KindIssuer, ID: "i", Root: "r", State: document.StateActive, Tainted: &theft}
	return &document.DomainState{
		Authorities: []document.Authority{root, issuer}, Recovered: &document.Recovered{Time: theft},
		BundleKey: &document.BundleKey{Public: make([]byte, 32)},
	}
}

func with(s *document.DomainState, change func(*document.DomainState)) *document.DomainState {
	change(s)
	return s
}

func under(signer string) *document.DomainState {
	return with(robbed(true), func(s *document.DomainState) {
		s.Parent = &document.Parent{Active: "r", Roots: []document.ParentRoot{{ID: "r", Signer: signer}}}
	})
}

func TestTheCommandForStolenKeysFitsTheCA(t *testing.T) {
	joined := Setup{ParentAddress: "hub:8443", Cluster: "east"}
	for want, c := range map[string]CA{
		"rotate start --root --reason compromised --deadline 1m":                       {State: robbed(false)},
		"rotate start --root --reason compromised --deadline 6m":                       {Setup{PeerRefresh: 5 * time.Minute}, robbed(false)},
		"rotate start --issuer --reason compromised --new-root generate --deadline 1m": {State: robbed(true)},
		"rotate start --issuer --reason compromised --new-root FILE --deadline 1m":     {Setup{Siblings: true}, robbed(true)},
		"rotate start --root --reason compromised --new-root generate --deadline 1m": {
			State: with(robbed(true), func(s *document.DomainState) { s.Authorities[0].Tainted = &theft }),
		},
		"rotate start --issuer --reason compromised --new-root generate --deadline 6m": {
			State: with(robbed(true), func(s *document.DomainState) {
				s.Downstream = []document.DownstreamServer{{Inventory: document.Inventory{Endpoint: true}}}
			}),
		},
		"downstream add east --server hub:8443 --stolen":                     {joined, under("")},
		"downstream add east --server hub:8443 --stolen --new-root generate": {joined, under("intermediate")},
		"rotate start --root --reason compromised":                           {Setup{ByAccount: true}, under("")},
	} {
		r := c.ReplaceStolen()
		if r.Command != "chancery "+want || r.AtParent != (c.State.Parent != nil) {
			t.Errorf("got %+v, want %s", r, want)
		}
		if before, _, _ := strings.Cut(r.String(), r.Command); !strings.Contains(before, "cannot be undone") {
			t.Errorf("no warning precedes the command: %s", r)
		}
	}
}

func TestNoAdviceReadmitsACredentialFromBeforeACompromise(t *testing.T) {
	for _, c := range []struct {
		joined time.Duration // after the theft
		reason document.Reason
		want   string
	}{
		{-time.Hour, document.ReasonCompromised, "chancery downstream add east --server HOST:PORT --replace"},
		{time.Hour, document.ReasonCompromised, "chancery downstream allow east"},
		{-time.Hour, document.ReasonNow, "chancery downstream allow east"},
	} {
		x := document.DownstreamServer{Cluster: "east", Join: &document.DownstreamJoin{Pin: "p", Created: theft.Add(c.joined)}}
		r := document.Rotation{Reason: c.reason, Started: theft}
		for _, s := range []*document.DomainState{{Rotation: &r}, {Past: []document.PastRotation{{Rotation: r}}}} {
			if got := (CA{State: s}).Readmit(&x).Command; got != c.want {
				t.Errorf("%+v: got %s", c, got)
			}
		}
	}
}

// shown returns all text of the problems with an ID.
func shown(c CA, id string, unknown bool, now time.Time) (text string) {
	peers := document.FederatedDomains{"b.example": {}, "inherited.example": {Actor: document.ActorParent}}
	for _, p := range c.Problems(peers, now) {
		if p.ID == id && p.Unknown == unknown {
			text += p.Subject + " " + p.Text + " " + p.Remedy
		}
	}
	return text
}

func TestProblemsLeadARecoveryToItsEnd(t *testing.T) {
	c := CA{Setup{PeerRefresh: time.Minute}, robbed(false)}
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
	expect("recovery.unfinished", false, "step 2 of 3", "the new pin "+s.BundleKey.Pin(), "Run `"+StolenRoot+" --deadline 2m`.")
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
	s := robbed(false)
	s.Authorities = nil
	s.Past = []document.PastRotation{{
		Rotation: document.Rotation{Reason: document.ReasonCompromised, Started: theft}, Outcome: "done", Ended: ended,
	}}
	for _, c := range []struct {
		refresh, lasts time.Duration
		command        string
	}{{5 * time.Minute, 25 * time.Minute, "trust refresh"}, {0, 24 * time.Hour, "trust import"}} {
		ca := CA{Setup{PeerRefresh: c.refresh}, s}
		if got := shown(ca, "recovery.unfinished", true, ended.Add(c.lasts)); !strings.Contains(got, c.command) {
			t.Errorf("%+v: at the limit, status says %q", c, got)
		}
		if got := shown(ca, "recovery.unfinished", true, ended.Add(c.lasts+time.Second)); got != "" {
			t.Errorf("%+v: past the limit, status says %q", c, got)
		}
	}
}
