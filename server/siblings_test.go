package server

import (
	"crypto/x509"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/controller"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// Each sibling is a cluster with two replicas and two pods, whose issuer is plugged in under a shared root.

// entry returns the CA's entry in a list of siblings.
func (m *simulatedCA) entry() string {
	return fmt.Sprintf("{name: %s, server: %q}", m.Name, m.Balanced(""))
}

// startSiblings starts two clusters that share one list of siblings, and revokes serial 1 in east.
func startSiblings(w *world.World, eastIssuer, westIssuer *world.Source) (east, west *simulatedCA) {
	east = newSourceCA(w, "east", 2)
	west = newSourceCA(w, "west", 2)
	east.runFrom(eastIssuer)
	west.runFrom(westIssuer)
	east.declare(east.entry(), west.entry())
	west.declare(east.entry(), west.entry())
	until := time.Now().Add(30 * day)
	must(east.servers[0].state.authority.Revoker.Revoke(w.T.Context(), document.Revocation{
		Predicate: document.Predicate{Serial: "01"}, Time: time.Now(), Until: &until, Actor: "test",
	}))
	east.Within(2*time.Minute, east.enforces(eastIssuer), west.enforces(eastIssuer), allAccept(east, west),
		east.finds())
	return east, west
}

// declare restarts the replicas in turn with a list of siblings.
func (m *simulatedCA) declare(entries ...string) {
	m.Config["siblings"] = "[" + strings.Join(entries, ", ") + "]"
	for i := range m.servers {
		m.startReplica(i)
		m.Within(time.Minute, m.readyAt(i))
		time.Sleep(20 * time.Second)
	}
}

// enforces returns a condition: the workloads have a CRL of an issuer that lists serial 1.
func (m *simulatedCA) enforces(issuer *world.Source) func() error {
	return m.revokes(&x509.Certificate{AuthorityKeyId: pki.KeyID(issuer.Signer.Cert), SerialNumber: big.NewInt(1)})
}

// waits returns a condition: the gate siblings holds a phase, with a line that has all parts.
func (m *simulatedCA) waits(phase document.Phase, parts ...string) func() error {
	return func() error {
		s := m.servers[0].rotation.Status()
		for _, g := range s.Gates {
			for _, line := range g.Waiting {
				if g.Name == phases.GateSiblings && !g.Passed && s.Rotation.Phase == phase && hasAll(line, parts) {
					return nil
				}
			}
		}
		return fmt.Errorf("phase %s does not wait for %q: %+v, gates %+v", phase, parts, s.Rotation, s.Gates)
	}
}

func hasAll(text string, parts []string) bool {
	return len(parts) == 0 || (strings.Contains(text, parts[0]) && hasAll(text, parts[1:]))
}

// finds returns a condition: the first replica's findings about siblings have all parts, or without parts are none.
func (m *simulatedCA) finds(parts ...string) func() error {
	return func() error {
		got := strings.Join(m.findings(0, "sibling."), "\n")
		if !hasAll(got, parts) || (len(parts) == 0 && got != "") {
			return fmt.Errorf("the findings are %q; want %q", got, parts)
		}
		return nil
	}
}

func (m *simulatedCA) signsWith(s *world.Source) func() error {
	return func() error {
		for _, server := range m.servers {
			if !server.state.authority.Signing.InUse().Certificate().Equal(s.Signer.Cert) {
				return fmt.Errorf("a server does not sign with %s", s.Name)
			}
		}
		return nil
	}
}

func (m *simulatedCA) refuses(change, why string) {
	m.T.Helper()
	err := m.changeAt(1, controller.Change{What: change})
	if err == nil || !strings.Contains(err.Error(), why) {
		m.T.Fatalf("%s: %v; want %q", change, err, why)
	}
}

// leaveAnAgentBehind gives an SVID to an agent that then stops.
func (m *simulatedCA) leaveAnAgentBehind() {
	pod := m.NewPod("absent", "foo/web")
	pod.Start()
	time.Sleep(10 * time.Second)
	pod.Stop()
}

// stopPods ends the pods, so that startPods can start new ones.
func (m *simulatedCA) stopPods() {
	for _, pod := range m.pods {
		pod.Workloads[0].Exit()
		pod.Stop()
		m.Check(os.RemoveAll(pod.Dir))
	}
	m.pods = nil
}

func simulatesSiblings(t *testing.T) {
	onlyInFullSuite(t)
	t.Parallel()
}

func TestInvariants4And5HoldAcrossSiblings(t *testing.T) {
	simulatesSiblings(t)
	inWorld(t, func(t *testing.T, w *world.World) {
		old := pkitest.New(t, "old root", nil)
		next := pkitest.New(t, "new root", nil)
		east1 := issuerUnder(w, old, "east 1")
		west1 := issuerUnder(w, old, "west 1")
		east2 := issuerUnder(w, next, "east 2")
		west2 := issuerUnder(w, next, "west 2")
		east, west := startSiblings(w, east1, west1)
		defer east.Always(allAccept(east, west))()

		t.Log("east does all three steps at once, and west none")
		east.supply(east2)
		lacksRoot := east.waits(document.PhaseDistribute, "sibling west", "add root "+pki.ID(next.Cert))
		east.Within(time.Minute, lacksRoot)
		east.Throughout(time.Now().Add(2*sourceTTL), lacksRoot, east.signsWith(east1))

		t.Log("west adds the root, and one of its agents is away")
		west.leaveAnAgentBehind()
		west1.Supply(west2, west.Replicas...)
		east.Within(time.Minute, east.waits(document.PhaseDistribute, "sibling west", "ns/foo/sa/web", "disconnected"))
		east.Within(2*sourceTTL, east.signsWith(east2))
		time.Sleep(5 * time.Second)
		west.refuses("abort", "siblings may have certificates under root "+pki.ID(next.Cert))

		t.Log("east keeps the old root while west signs under it")
		usesRoot := east.waits(document.PhaseReissue, "sibling west", "is still in phase distribute")
		east.Within(time.Minute, usesRoot)
		east.Throughout(time.Now().Add(2*sourceTTL), usesRoot)

		t.Log("east does not wait for west's last step")
		west2.Supply(west1, west.Replicas...)
		east.Within(4*sourceTTL, east.inPhase(""), east.trustsOnly(pki.ID(next.Cert)))
		west.refuses("rollback", "sibling east no longer trusts root")
		west.supply(west2)
		west.Within(2*sourceTTL, west.inPhase(""), west.trustsOnly(pki.ID(next.Cert)), west.finds(), east.finds())
	})
}

func TestANewIssuerWaitsForEveryReplicaOfASibling(t *testing.T) {
	simulatesSiblings(t)
	inWorld(t, func(t *testing.T, w *world.World) {
		root := pkitest.New(t, "root", nil)
		first := issuerUnder(w, root, "east 1")
		next := issuerUnder(w, root, "east 2")
		east, west := startSiblings(w, first, issuerUnder(w, root, "west"))
		defer east.Always(allAccept(east, west))()
		west.Replicas[1].Uplink.Set(world.Hanging)
		east.supply(next)
		east.Throughout(time.Now().Add(2*sourceTTL), east.signsWith(first))
		east.Check(east.finds("sibling.awaited", "sibling west", "the CRL of issuer "+pki.ID(next.Signer.Cert))())
		west.Replicas[1].Uplink.Set(world.Working)
		east.Within(2*time.Minute, east.signsWith(next), east.finds())
		time.Sleep(sourceTTL)
	})
}

func TestALostSiblingNeverLiftsRevocations(t *testing.T) {
	simulatesSiblings(t)
	start := func(w *world.World, lifetime time.Duration) (east, west *simulatedCA, enforced func() error) {
		root := pkitest.New(w.T, "root", nil)
		issuer := issuerUnder(w, root, "east")
		east, west = startSiblings(w, issuer,
			issuerUnder(w, root, "west", func(s *pkitest.Spec) { s.NotAfter = time.Now().Add(lifetime) }))
		east.declare(west.entry())
		west.stopReplicas()
		west.stopPods()
		return east, west, east.enforces(issuer)
	}
	t.Run("its issuer expires", func(t *testing.T) {
		inWorld(t, func(t *testing.T, w *world.World) {
			east, west, enforced := start(w, 15*time.Minute)
			defer east.Always(enforced)()
			time.Sleep(15 * time.Minute)
			east.Check(east.finds("sibling.lost sibling west")())

			t.Log("the servers lose their caches")
			for _, s := range east.servers {
				for _, file := range must(filepath.Glob(filepath.Join(s.state.settings.State.Dir, "sibling-*"))) {
					east.Check(os.Remove(file))
				}
			}
			east.declare(west.entry())
			east.Check(east.finds("sibling.rejected sibling west")())
			east.declare()
			east.Check(east.finds()())
		})
	})
	t.Run("its CRL expires", func(t *testing.T) {
		inWorld(t, func(t *testing.T, w *world.World) {
			east, west, enforced := start(w, 30*day)
			east.stopReplicas() // days pass quickly while nothing runs
			east.stopPods()
			time.Sleep(7*day - 20*time.Minute)
			east.declare(west.entry())
			east.startPods()
			east.Within(3*time.Minute, east.podsWork, enforced, east.finds())
			east.Throughout(time.Now().Add(20*time.Minute), enforced)
			east.Check(east.finds("sibling.rejected sibling west", "due for its next update")())
		})
	})
}

func TestALostSiblingIsPassedOrForgotten(t *testing.T) {
	simulatesSiblings(t)
	for name, pass := range map[string]func(*simulatedCA){
		"removed from the config": func(m *simulatedCA) { m.declare() },
		"by a deadline": func(m *simulatedCA) {
			m.Check(m.rotateAt(0, planner.Request{
				Kind: document.KindRoot, Reason: document.ReasonCompromised, Deadline: time.Second,
				NewRoot: planner.NewRoot{Certificate: m.Source.Root.Cert},
			}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world.World) {
				old := pkitest.New(t, "old root", nil)
				next := pkitest.New(t, "new root", nil)
				east, west := startSiblings(w, issuerUnder(w, old, "east 1"), issuerUnder(w, old, "west"))
				west.stopReplicas()
				east.Source = issuerUnder(w, next, "east 2")
				east.supply(east.Source)
				time.Sleep(sourceTTL)
				east.Check(east.waits(document.PhaseDistribute, "sibling west: does not answer", "`siblings`")())
				pass(east)
				east.Within(3*sourceTTL, east.inPhase(""), east.trustsOnly(pki.ID(next.Cert)))
			})
		})
	}
}
