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
