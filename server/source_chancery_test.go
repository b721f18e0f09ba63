package server

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/controller"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// startChanceryParent starts the servers of a parent with a generated root.
func startChanceryParent(w *world.World, name, domain string, replicas int) *simulatedCA {
	m := newSourceCA(w, name, replicas,
		fmt.Sprintf("issuers: [{identity: 'spiffe://%s/ns/chancery/sa/server', maxLifetime: 168h}]", domain))
	m.Domain = domain
	m.create()
	m.startReplicas()
	return m
}

// waitsOnlyFor returns a condition: the rotation is in a phase, and one gate has not passed.
func (m *simulatedCA) waitsOnlyFor(phase document.Phase, gate string) func() error {
	return func() error {
		if err := m.inPhase(phase)(); err != nil {
			return err
		}
		closed := slices.DeleteFunc(slices.Clone(m.servers[0].rotation.Status().Gates), func(g phases.Gate) bool {
			return g.Passed
		})
		if len(closed) != 1 || closed[0].Name != gate {
			return fmt.Errorf("the rotation waits for %+v; want only %s", closed, gate)
		}
		return nil
	}
}

// The steps of "Rotate the parent's root" in docs/move-in/existing-ca.md. The workloads of both CAs accept each other
// throughout, also if the admin takes longer between the steps than the downstream issuer lives.
func TestRotateTheRootOfAChanceryParent(t *testing.T) {
	t.Parallel()
	for _, pause := range []time.Duration{0, 35 * time.Minute} {
		t.Run(fmt.Sprint("pause=", pause), func(t *testing.T) {
			sourceTest(t, false, func(t *testing.T, w *world.World) {
				parent := startChanceryParent(w, "parent", "cluster.local", 2)
				from := parent.AsSource()
				from.Lifetime = 30 * time.Minute
				parent.startPods()
				m := startFrom(w, from)
				defer m.Always(allAccept(m, parent))()
				wait := func() {
					m.Throughout(time.Now().Add(pause), m.ready, parent.ready)
					m.restart()
				}
				override := func() {
					m.Check(parent.changeAt(0, controller.Change{
						What: "override", Gate: phases.GateIssuers, Because: "the downstream server is ready",
					}))
				}

				m.Check(parent.rotateTo("")) // 1
				m.Within(sourceTTL, parent.waitsOnlyFor(document.PhaseDistribute, phases.GateIssuers))
				from.CopyRoots()
				next := parent.state().Rotation.ToRoot
				root := &pkitest.CA{Cert: must(parent.state().Authorities.Get(document.KindRoot, next).X509())}
				file := m.Write("new-root.pem", pkitest.PEM(root))
				wait()

				m.Check(m.rotateTo(file)) // 2
				m.Within(sourceTTL, m.waitsOnlyFor(document.PhaseDistribute, phases.GateSuccessor))
				wait()

				override() // 3
				m.Within(8*time.Minute, m.inPhase(document.PhaseReissue))
				m.change("pause") // 4
				m.Within(2*sourceTTL, parent.waitsOnlyFor(document.PhaseReissue, phases.GateIssuers))
				if pause > 0 {
					wait()
				}
				m.change("resume")
				m.Within(2*sourceTTL, m.inPhase(""), m.trustsOnly(next))

				if pause == 0 { // 5
					override()
				}
				m.Within(2*sourceTTL, parent.inPhase(""), parent.trustsOnly(next))
				m.Throughout(time.Now().Add(35*time.Minute), m.ready, m.reportsOnly())
			})
		})
	}
}
