package controller

import (
	"strings"
	"testing"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/planner"
)

func TestARollbackPromisesOnlyWhatWorks(t *testing.T) {
	const second, forward = "A second rollback would go forward", "GOES FORWARD AGAIN"
	for _, c := range []struct {
		q     planner.Request
		phase document.Phase
		notes []string // of each rollback
	}{
		{plannedRoot, document.PhaseDistribute, []string{""}},
		{plannedRoot, document.PhaseReissue, []string{second, forward, second}},
		{migrationRequest(100), document.PhaseReissue, []string{second, forward, second}},
		{migrationRequest(50), document.PhaseIssue, []string{"at once"}},
		{plannedRoot, "", []string{"will reject its peers", "run `chancery rotate rollback --rotation "}},
		{migrationRequest(100), "", []string{"will reject its peers", "run `chancery trust migrate start --to cluster.local`"}},
	} {
		bubble(t, func(t *testing.T) {
			w := newCrossSigningReplicas(t)
			w.acknowledge(w.names()...)
			w.rotate(c.q, c.phase)
			var notes string
			for _, want := range c.notes {
				notes = strings.Join(w.a.m.Rollbacks.RollbackNotes(t.Context(), ""), "\n")
				must(0, w.change("rollback"))
				promisesMore := strings.Contains(notes, second) != (want == second) || strings.Contains(notes, forward) != (want == forward)
				if !strings.Contains(notes, want) || promisesMore {
					t.Errorf("from phase %q: got %q, want %q", c.phase, notes, want)
				}
			}
			if _, id, advised := strings.Cut(notes, "--rotation "); advised {
				must(0, w.a.m.Commands.Change(t.Context(), "uid 0", Change{What: "rollback", Rotation: strings.TrimSuffix(id, "`")}))
			}
		})
	}
}
