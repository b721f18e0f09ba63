package revocation

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestARoutineRevocationKeepsTheReasonOfACompromise(t *testing.T) {
	const keyCompromise = 1
	now := time.Now()
	p := NewPredicates([]trust.Domain{pkitest.Must(trust.ParseDomain("td"))}, []document.Revocation{
		{ID: "01", Predicate: document.Predicate{IssuedBefore: new(now.Add(-time.Hour))}, Reason: keyCompromise},
		{ID: "02", Predicate: document.Predicate{IssuedBefore: &now}},
	})
	for age, want := range map[time.Duration]int{2 * time.Hour: 0, time.Minute: 1, -time.Minute: -1} {
		if got := p.Match(&audit.Record{Serial: "0a", SPIFFEID: "spiffe://td/web", Time: now.Add(-age)}); got != want {
			t.Errorf("a certificate from %s ago matches revocation %d; want %d", age, got, want)
		}
	}
}
