package backup

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// A stored rotation may name only the latest issuer under the compromised root. Forgetting the one before is no
// rollback.
func TestIssuerRenewalDuringACompromiseIsProgress(t *testing.T) {
	now := time.Now()
	issuer := func(id string) document.Authority {
		return document.Authority{ID: id, Kind: document.KindIssuer, State: document.StateActive, Root: "r1"}
	}
	backup := after(first(), "backup")
	s := backup.Domains[domain]
	s.Authorities = append(s.Authorities, issuer("i2"))
	s.Taint(document.KindRoot, "r1", now)
	s.Rotation = &document.Rotation{
		ID: "x", Kind: document.KindRoot, Reason: document.ReasonCompromised, FromRoot: "r1", FromIssuer: "i2",
	}
	state := after(backup, "renewal")
	s = state.Domains[domain]
	s.Authorities[1].State = document.StateRetiring
	s.Authorities = append(s.Authorities, issuer("i3"))
	s.Rotation.FromIssuer = "i3"

	if why := Lacks(state, backup, now); why != "" {
		t.Errorf("the next backup fails: %s", why)
	}
	next, kept, _ := replace(state, State{Document: backup, Name: "the earlier state"})
	if next.Domains[domain].Authorities.Get(document.KindIssuer, "i3") == nil {
		t.Errorf("a restore of the later state loses its issuer, and keeps %q", kept)
	}
}
