package server

import (
	"fmt"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/controller"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// The tests of sources run two replicas and two pods, and change the sources and the config.

const sourceTTL = 4 * time.Minute

func sourceTest(t *testing.T, quick bool, f func(*testing.T, *world.World)) {
	t.Parallel()
	if !quick {
		onlyInFullSuite(t)
	}
	inWorld(t, f)
}

// newSource returns a source of any kind.
func newSource(w *world.World, kind, name string) *world.Source {
	if kind == "parent-chancery" {
		return startChanceryParent(w, name, "cluster.local", 1).AsSource()
	}
	return w.NewSource(kind, name)
}

// pluggedFiles returns the files of a chain to a root.
func pluggedFiles(w *world.World, root *pkitest.CA, chain ...*pkitest.CA) *world.Source {
	s := w.NewSource("files", chain[0].Cert.Subject.CommonName)
	s.Root = root
	s.Signer = chain[0]
	s.Between = chain[1:]
	return s
}

// issuerUnder returns the files of a new issuer.
func issuerUnder(w *world.World, root *pkitest.CA, name string, options ...func(*pkitest.Spec)) *world.Source {
	return pluggedFiles(w, root, pkitest.New(w.T, name, root, options...))
}

// newSourceCA returns a CA without a state, whose SVIDs last sourceTTL.
func newSourceCA(w *world.World, name string, replicas int, config ...string) *simulatedCA {
	m := newCA(w, name, replicas, append(config, fmt.Sprintf("profile: {defaultTTL: %s}", sourceTTL))...)
	m.preparePhaseHolds()
	return m
}

// startFrom starts a CA from a source, and waits until its pods accept each other.
func startFrom(w *world.World, from *world.Source, config ...string) *simulatedCA {
	m := newSourceCA(w, "ca", 2, config...)
	m.runFrom(from)
	return m
}

func (m *simulatedCA) runFrom(from *world.Source) {
	m.T.Helper()
	m.createFrom(from)
	if from.Kind == "offline" {
		m.importOffline()
	}
	m.startReplicas()
	m.startPods()
}

func (m *simulatedCA) startPods() {
	m.T.Helper()
	m.startPod("web")
	m.startPod("web")
	m.Within(time.Minute, m.podsWork)
}

// importOffline runs `authority csr` and `authority import` while no server runs.
func (m *simulatedCA) importOffline() {
	m.Check(m.on(0, func() error {
		ctx := m.T.Context()
		target := Target{Settings: m.settings(0)}
		_, err := ImportIssuer(ctx, target, must(m.Source.Sign(ctx, must(RequestIssuer(ctx, target, "", false)))))
		return err
	}))
}

// restart stops both replicas, so that no key survives in memory, and starts them again.
func (m *simulatedCA) restart() {
	m.T.Helper()
	m.stopReplicas()
	m.startReplica(0)
	m.startReplica(1)
	m.Within(10*time.Second, m.ready)
	time.Sleep(20 * time.Second) // agents back off for up to a minute if their streams keep closing at once
}

func (m *simulatedCA) rotateTo(with string) error {
	return m.rotateAt(1, planner.Request{
		Kind: document.KindRoot, Reason: document.ReasonRequested, NewRoot: must(planner.ParseNewRoot(with)),
	})
}

func (m *simulatedCA) change(what string) {
	m.T.Helper()
	m.Check(m.changeAt(1, controller.Change{What: what}))
}

func (m *simulatedCA) sourceFindings(i int) []string {
	return m.findings(i, "source.", "root.offered", "rotation.config", "issuer-files.", "key.")
}

// reportsOnly holds if each replica has exactly one finding about sources, which contains all parts, or none without
// parts.
func (m *simulatedCA) reportsOnly(parts ...string) func() error {
	return func() error {
		for i := range m.servers {
			got := m.sourceFindings(i)
			if len(got) != min(len(parts), 1) || (len(got) > 0 && someLine(got, parts...) != nil) {
				return fmt.Errorf("replica %d reports %q; want %q", i, got, parts)
			}
		}
		return nil
	}
}

// keeps holds if the state has the key of a plugged-in issuer, or lacks it.
func (m *simulatedCA) keeps(s *world.Source, want bool) func() error {
	return func() error {
		if x := m.state().Authorities.Get(document.KindIssuer, pki.ID(s.Signer.Cert)); (x != nil && x.HasKey()) != want {
			return fmt.Errorf("the state has the key of %s: %t; want %t", s.Name, !want, want)
		}
		return nil
	}
}
