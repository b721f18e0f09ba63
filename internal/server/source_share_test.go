package server

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/pki"
	"github.com/chancery-project/chancery/internal/pki/pkitest"
	"github.com/chancery-project/chancery/rotate/staged"
	"github.com/chancery-project/chancery/rotate/stages"
)

// signsUnder returns a condition: the agents' SVIDs are under a root.
func (m *sourceMesh) signsUnder(root string) func() error {
	return func() error {
		for _, a := range m.agents {
			id, _ := a.Current()
			path, err := id.Bundle.PathTo(id.Chain, time.Now())
			if err != nil {
				return err
			}
			if got := pki.ID(path[len(path)-1]); got != root {
				return fmt.Errorf("an agent is under root %s; want %s", got, root)
			}
		}
		return nil
	}
}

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
			sourceTest(t, false, func(t *testing.T) {
				from, to := newSource(t, c.from, "old"), newSource(t, c.to, "new")
				m := startSourceMesh(t, from, "")
				defer m.watchPeers()()
				old, with := m.activeRoot(), staged.NewRoot{Name: staged.Generate}
				if to.root != nil {
					with = staged.NewRoot{Certificate: to.root.Cert}
				}
				m.current, m.previous = to, from
				m.supply(to, 0, 1)
				m.roll()
				change := func(c staged.Change) { m.check(m.servers[1].rotation.Change(t.Context(), "test", c)) }
				m.check(m.servers[1].rotation.Start(t.Context(), "test", staged.Asked{
					Kind: document.KindRoot, Reason: document.ReasonAsked, NewRoot: with,
					Partial: &document.Portion{Namespaces: []string{"canary"}},
				}))
				if to.kind == "offline" {
					a := m.servers[1].authority
					m.check(a.Import(t.Context(), "test", must(to.Sign(t.Context(), must(a.Request(t.Context(), "test", false))))))
				}
				m.within(2*sourceTTL, m.inPhase(document.PhaseIssue))
				next := m.state().Rotation.ToRoot
				m.restart()
				m.throughout(time.Now().Add(sourceTTL), m.signsUnder(old), m.inPhase(document.PhaseIssue))
				change(staged.Change{What: "issue", Namespaces: []string{"canary", "foo"}})
				m.within(sourceTTL, m.signsUnder(next))
				m.restart()
				m.throughout(time.Now().Add(sourceTTL), m.signsUnder(next), m.inPhase(document.PhaseIssue))
				if c.back {
					next = old
					change(staged.Change{What: "rollback"})
				} else {
					change(staged.Change{What: "issue", Share: new(stages.All)})
				}
				m.within(3*sourceTTL, m.inPhase(""), m.trustsOnly(next))
			})
		})
	}
}

// Files that are replaced as a whole start a plain rotation, so a share is chosen first, with the root's certificate.
func TestAShareBetweenPluggedInRoots(t *testing.T) {
	sourceTest(t, false, func(t *testing.T) {
		next := newSource(t, "files", "new")
		m := startSourceMesh(t, newSource(t, "files", "old"), "")
		defer m.watchPeers()()
		old, file := m.activeRoot(), filepath.Join(m.dir, "new-root.pem")
		m.check(os.WriteFile(file, []byte(pkitest.PEM(next.root)), 0o600))
		steer := func(share int) {
			m.extra = fmt.Sprintf("rotation: {replace: {root: %q, with: %q, share: %d}}\n", old, file, share)
			m.roll()
		}
		steer(0)
		m.within(time.Minute, m.inPhase(document.PhaseDistribute))
		m.supply(next, 0, 1)
		m.within(2*sourceTTL, m.inPhase(document.PhaseIssue))
		m.restart()
		m.throughout(time.Now().Add(sourceTTL), m.signsUnder(old), m.inPhase(document.PhaseIssue))
		steer(stages.All)
		m.within(3*sourceTTL, m.inPhase(""), m.trustsOnly(pki.ID(next.root.Cert)))
	})
}
