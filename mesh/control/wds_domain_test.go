package control

import (
	"testing"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func migrating(phase document.Phase, m *document.Migration) *document.Document {
	return &document.Document{Domains: map[string]*document.DomainState{
		"old": {Rotation: &document.Rotation{Phase: phase, Migration: m}},
	}}
}

func TestZtunnelsSwitchWhenAllIdentitiesMove(t *testing.T) {
	for _, row := range []struct {
		phase     document.Phase
		migration *document.Migration
		want      string
	}{
		{document.PhaseActivate, nil, "old"},
		{document.PhasePrepare, &document.Migration{From: "old", To: "new", Share: 100}, "old"},
		{document.PhaseDistribute, &document.Migration{From: "old", To: "new", Share: 100}, "old"},
		{document.PhaseIssue, &document.Migration{From: "old", To: "new", Share: 99, Namespaces: []string{"a"}}, "old"},
		{document.PhaseIssue, &document.Migration{From: "old", To: "new", Share: 100}, "new"},
		{document.PhaseActivate, &document.Migration{From: "old", To: "new", Share: 10}, "new"}, // after an override
		{document.PhaseReissue, &document.Migration{From: "old", To: "new", Share: 100}, "new"},
		{document.PhaseActivate, &document.Migration{From: "new", To: "old", Share: 100}, "old"}, // after a rollback
	} {
		got := ztunnelDomain(migrating(row.phase, row.migration), pkitest.Must(trust.ParseDomain("old")))
		if got != row.want {
			t.Errorf("in phase %s of %+v, ztunnels are sent %s; want %s", row.phase, row.migration, got, row.want)
		}
	}
}
