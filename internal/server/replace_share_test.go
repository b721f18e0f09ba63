package server

import (
	"fmt"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/pki"
	"github.com/chancery-project/chancery/rotate/staged"
)

// Without a trust domain, `rotation.replace` with a share is a root rotation that waits in the phase issue.
func TestTheConfigSteersTheShareOfARootRotation(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"sealed", "parent", "files"} {
		t.Run(kind, func(t *testing.T) {
			sourceTest(t, false, func(t *testing.T) { configSteersTheShare(t, newSource(t, kind, "new")) })
		})
	}
}

func configSteersTheShare(t *testing.T, to *source) {
	from := newSource(t, "sealed", "old")
	m := startSourceMesh(t, from, "")
	defer m.watchPeers()()
	oldRoot, with := m.activeRoot(), staged.Generate
	if to.root != nil {
		with = pki.Fingerprint(to.root.Cert)
	}
	steer := func(portion string) {
		m.extra = fmt.Sprintf("rotation: {replace: {root: %q, with: %q, %s}}\n", oldRoot, with, portion)
		m.roll()
	}
	under := func(root string) func() error {
		return func() error {
			state := m.state()
			for _, a := range m.agents {
				id, _ := a.Current()
				if got := state.Get(document.KindIssuer, pki.ID(id.Chain[1])).RootID(); got != root {
					return fmt.Errorf("%s is under root %s; want %s", id.ID, got, root)
				}
			}
			return nil
		}
	}
	waits := m.inPhase(document.PhaseIssue)
	m.supply(to, 0, 1)
	m.current, m.previous = to, from
	steer("namespaces: [other]")
	m.within(2*sourceTTL, waits)
	newRoot := m.state().Rotation.ToRoot
	m.throughout(time.Now().Add(sourceTTL), waits, under(oldRoot))

	steer("namespaces: [other, foo]")
	m.within(sourceTTL, under(newRoot))
	steer("share: 0") // a portion never shrinks
	m.throughout(time.Now().Add(sourceTTL), waits, under(newRoot))

	steer("share: 100")
	m.within(4*sourceTTL, m.inPhase(""), m.trustsOnly(newRoot))
	if past := m.state().Past; len(past) != 1 || past[0].Migration != nil {
		t.Errorf("want one root rotation: %+v", past)
	}
}
