package server

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr/client"
	"github.com/chancery-project/chancery/internal/pki/endorsement"
	"github.com/chancery-project/chancery/internal/pki/pkitest"
	"github.com/chancery-project/chancery/rotate/staged"
	"github.com/chancery-project/chancery/rotate/stages"
)

// newChanceryParent starts the servers of a parent with a generated root, and returns it as a source.
func newChanceryParent(t *testing.T, name, domain string, replicas int) *source {
	m := newSourceMesh(t, newSource(t, "sealed", name), domain,
		fmt.Sprintf("issuers: [{identity: 'spiffe://%s/ns/foo/sa/web', maxLifetime: 168h}]\n", domain))
	m.servers = m.servers[:replicas]
	m.startReplicas()
	s := &source{kind: "parent-chancery", name: name, lifetime: 7 * day, above: m}
	s.root = &pkitest.CA{Cert: must(m.state().Get(document.KindRoot, m.activeRoot()).X509())}
	s.copyRoots()
	return s
}

// serverRoots returns the path of the downstream servers' copy of a Chancery parent's roots.
func (s *source) serverRoots() string { return filepath.Join(s.above.dir, "copied-roots.pem") }

// copyRoots copies a Chancery parent's roots.pem and its pin.
func (s *source) copyRoots() {
	from := s.above.servers[0].settings.rootsFile()
	s.above.check(os.WriteFile(s.serverRoots(), must(os.ReadFile(from)), 0o600))
	s.above.check(os.WriteFile(endorsement.PinFile(s.serverRoots()), must(os.ReadFile(endorsement.PinFile(from))), 0o600))
}

// connect points a client at the network of a Chancery parent.
func (s *source) connect(c *client.Config) {
	above := s.above.clientConfig()
	c.Resolver, c.Dial, c.Token = above.Resolver, above.Dial, above.Token
}

// waitsOnlyFor returns a condition: the rotation is in a phase, and one gate has not passed.
func (m *sourceMesh) waitsOnlyFor(phase document.Phase, gate string) func() error {
	return func() error {
		if err := m.inPhase(phase)(); err != nil {
			return err
		}
		closed := slices.DeleteFunc(slices.Clone(m.servers[0].rotation.Status().Gates), func(g stages.Gate) bool {
			return g.Passed
		})
		if len(closed) != 1 || closed[0].Name != gate {
			return fmt.Errorf("the rotation waits for %+v; want only %s", closed, gate)
		}
		return nil
	}
}

// The steps of "Rotate the parent's root" in docs/integrations/parents.md. The workloads of both CAs accept each other
// throughout, also if the admin takes longer between the steps than the downstream issuer lives.
func TestRotateTheRootOfAChanceryParent(t *testing.T) {
	t.Parallel()
	for _, pause := range []time.Duration{0, 35 * time.Minute} {
		t.Run(fmt.Sprint("pause=", pause), func(t *testing.T) {
			sourceTest(t, false, func(t *testing.T) {
				from := newChanceryParent(t, "parent", "cluster.local", 2)
				from.lifetime = 30 * time.Minute
				parent := from.above
				parent.startAgents()
				m := startSourceMesh(t, from, "")
				defer m.watchPeers(parent.agents...)()
				wait := func() {
					m.throughout(time.Now().Add(pause), m.ready, parent.ready)
					m.restart()
				}
				override := func() {
					m.check(parent.servers[0].rotation.Change(t.Context(), "test", staged.Change{
						What: "override", Gate: stages.GateIssuers, Because: "the downstream server is ready",
					}))
				}

				m.check(parent.rotateTo("")) // 1
				m.within(sourceTTL, parent.waitsOnlyFor(document.PhaseDistribute, stages.GateIssuers))
				from.copyRoots()
				next, file := parent.state().Rotation.ToRoot, filepath.Join(m.dir, "new-root.pem")
				root := &pkitest.CA{Cert: must(parent.state().Get(document.KindRoot, next).X509())}
				m.check(os.WriteFile(file, []byte(pkitest.PEM(root)), 0o600))
				wait()

				m.check(m.rotateTo(file)) // 2
				m.within(sourceTTL, m.waitsOnlyFor(document.PhaseDistribute, stages.GateSuccessor))
				wait()

				override() // 3
				m.within(8*time.Minute, m.inPhase(document.PhaseReissue))
				m.change("pause") // 4
				m.within(2*sourceTTL, parent.waitsOnlyFor(document.PhaseReissue, stages.GateIssuers))
				if pause > 0 {
					wait()
				}
				m.change("resume")
				m.within(2*sourceTTL, m.inPhase(""), m.trustsOnly(next))

				if pause == 0 { // 5
					override()
				}
				m.within(2*sourceTTL, parent.inPhase(""), parent.trustsOnly(next))
				m.throughout(time.Now().Add(35*time.Minute), m.ready, m.reports())
			})
		})
	}
}
