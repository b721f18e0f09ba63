package revocation

import (
	"fmt"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestCoveringNamesEveryRevocationOfACertificate(t *testing.T) {
	const superseded = 4
	now := time.Now()
	lineage := []trust.Domain{pkitest.Must(trust.ParseDomain("new")), pkitest.Must(trust.ParseDomain("old"))}
	p := NewPredicates(lineage, []document.Revocation{
		{ID: "0", Predicate: document.Predicate{SPIFFEID: "spiffe://old/web"}, Restored: &now},
		{ID: "1", Predicate: document.Predicate{Serial: "0a"}},
		{ID: "2", Predicate: document.Predicate{Cluster: "c", Node: "n"}, Time: now},
		{ID: "3", Predicate: document.Predicate{Serial: "0e"}, Reason: superseded},
	})
	intent := func(serial, parent string, age time.Duration) *audit.Record {
		e := &audit.Record{Serial: serial, SPIFFEID: "spiffe://new/web", Time: now.Add(-age)}
		e.Requester = audit.Requester{Cluster: "c", Node: "n"}
		if parent != "" {
			e.Requester.CredentialID = "serial=" + parent
		}
		return e
	}
	got := p.Covering([]*audit.Record{intent("0a", "", time.Hour), intent("0b", "0a", -1), intent("0c", "0b", -2),
		intent("0d", "", -3), intent("0e", "", -4), intent("0f", "0e", -5)})
	if want := "[[1 0 2] [1] [1] [] [3] []]"; fmt.Sprint(got) != want {
		t.Errorf("got %v; want %s", got, want)
	}
}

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
