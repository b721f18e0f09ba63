package controller

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/ca/document"
)

func TestMigrationThatChangesDecisionsNeedsForce(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newReplicaSet(t, "a", nil)
		m := w.makeLeader("a").m
		q := migrationRequest(0)
		w.acknowledge("a")
		m.config.Server = components{breaks: []string{"policy p", "policy p"}}
		if got := fmt.Sprint(must(m.Planner.Plan(q)).Breaks); got != "[policy p]" {
			t.Errorf("the plan has %s", got)
		}
		root := must(m.config.Authority.Document().Active(td, document.KindRoot))
		for by, err := range map[string]error{
			"an admin": m.Starter.Start(t.Context(), "uid 0", q),
			"the config": replacerOf(m).startReplacement(t.Context(),
				&Replacement{Root: root.ID, Reason: q.Reason, Migrate: q.Migrate}),
		} {
			if !strings.Contains(fmt.Sprint(err), "policy p") || w.phase() != "" {
				t.Errorf("started by %s: %v, phase %q", by, err, w.phase())
			}
		}
		q.Force = true
		if err := m.Starter.Start(t.Context(), "uid 0", q); err != nil {
			t.Error(err)
		}
	})
}
