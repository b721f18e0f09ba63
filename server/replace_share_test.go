package server

import (
	"fmt"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust/pki"
)

// Without a trust domain, `rotation.replace` with a share is a root rotation that waits in the phase issue.
func TestTheConfigSteersTheShareOfARootRotation(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"sealed", "parent", "files"} {
		t.Run(kind, func(t *testing.T) {
			sourceTest(t, false, func(t *testing.T, w *world.World) {
				configSteersTheShare(w, newSource(w, kind, "new"))
			})
		})
	}
}

func configSteersTheShare(w *world.World, to *world.Source) {
	from := newSource(w, "sealed", "old")
	m := startFrom(w, from)
	defer m.Always(m.podsWork)()
	oldRoot := m.activeRoot()
	with := planner.Generate
	if to.Root != nil {
		with = pki.Fingerprint(to.Root.Cert)
	}
	steer := func(portion string) {
		m.Config["rotation"] = fmt.Sprintf("{replace: {root: %q, with: %q, %s}}", oldRoot, with, portion)
		m.roll()
	}
	waits := m.inPhase(document.PhaseIssue)
	m.supply(to)
	m.Source = to
	m.Previous = from
	steer("namespaces: [other]")
	m.Within(2*sourceTTL, waits)
	newRoot := m.state().Rotation.ToRoot
	m.Throughout(time.Now().Add(sourceTTL), waits, m.signsUnder(oldRoot))

	steer("namespaces: [other, foo]")
	m.Within(sourceTTL, m.signsUnder(newRoot))
	steer("share: 0") // a portion never shrinks
	m.Throughout(time.Now().Add(sourceTTL), waits, m.signsUnder(newRoot))

	steer("share: 100")
	m.Within(4*sourceTTL, m.inPhase(""), m.trustsOnly(newRoot))
	if past := m.state().Past; len(past) != 1 || past[0].Migration != nil {
		w.T.Errorf("want one root rotation: %+v", past)
	}
}
