package server

import (
	"fmt"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/controller"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust/pki"
)

// A rotation from or to an external root moves only the selected namespaces, across restarts, and can move them back.
func TestAShareWithAnExternalRoot(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		from, to string
		back     bool
	}{
		{"sealed", "parent", false}, {"sealed", "files", false}, {"sealed", "offline", false},
		{"parent", "parent-chancery", false}, {"files", "sealed", false}, {"offline", "parent-files", false},
		{"sealed", "files", true}, {"root-in-files", "parent", true}, {"parent", "offline", true},
	} {
		t.Run(fmt.Sprintf("%s/%s/back=%t", c.from, c.to, c.back), func(t *testing.T) {
			sourceTest(t, false, func(t *testing.T, w *world.World) {
				from := newSource(w, c.from, "old")
				to := newSource(w, c.to, "new")
				m := startFrom(w, from)
				defer m.Always(m.podsWork)()
				old := m.activeRoot()
				with := planner.NewRoot{Name: planner.Generate}
				if to.Root != nil {
					with = planner.NewRoot{Certificate: to.Root.Cert}
				}
				m.Source = to
				m.Previous = from
				m.supply(to)
				m.roll()
				change := func(c controller.Change) { m.Check(m.changeAt(1, c)) }
				m.Check(m.rotateAt(1, planner.Request{
					Kind: document.KindRoot, Reason: document.ReasonRequested, NewRoot: with,
					Partial: &document.Portion{Namespaces: []string{"canary"}},
				}))
				if to.Kind == "offline" {
					a := m.servers[1].state.authority
					m.Check(a.Importer.Import(t.Context(), "test", must(to.Sign(t.Context(), must(a.Requests.ForAdmin(t.Context(), "test", "", false))))))
				}
				m.Within(2*sourceTTL, m.inPhase(document.PhaseIssue))
				next := m.state().Rotation.ToRoot
				m.restart()
				m.Throughout(time.Now().Add(sourceTTL), m.signsUnder(old), m.inPhase(document.PhaseIssue))
				change(controller.Change{What: "issue", Namespaces: []string{"canary", "foo"}})
				m.Within(sourceTTL, m.signsUnder(next))
				m.restart()
				m.Throughout(time.Now().Add(sourceTTL), m.signsUnder(next), m.inPhase(document.PhaseIssue))
				if c.back {
					next = old
					change(controller.Change{What: "rollback"})
				} else {
					change(controller.Change{What: "issue", Share: new(phases.All)})
				}
				m.Within(3*sourceTTL, m.inPhase(""), m.trustsOnly(next))
			})
		})
	}
}

// Files that are replaced as a whole start a plain rotation, so a share is chosen first, with the root's certificate.
func TestAShareBetweenPluggedInRoots(t *testing.T) {
	sourceTest(t, false, func(t *testing.T, w *world.World) {
		next := newSource(w, "files", "new")
		m := startFrom(w, newSource(w, "files", "old"))
		defer m.Always(m.podsWork)()
		old := m.activeRoot()
		file := next.RootFile()
		steer := func(share int) {
			m.Config["rotation"] = fmt.Sprintf("{replace: {root: %q, with: %q, share: %d}}", old, file, share)
			m.roll()
		}
		steer(0)
		m.Within(time.Minute, m.inPhase(document.PhaseDistribute))
		m.supply(next)
		m.Within(2*sourceTTL, m.inPhase(document.PhaseIssue))
		m.restart()
		m.Throughout(time.Now().Add(sourceTTL), m.signsUnder(old), m.inPhase(document.PhaseIssue))
		steer(phases.All)
		m.Within(3*sourceTTL, m.inPhase(""), m.trustsOnly(pki.ID(next.Root.Cert)))
	})
}
