package server

import (
	"fmt"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// These tests make an admin's mistakes around a new root.

func TestRootThatRulesOutTheDomainIsRefused(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		m := startFrom(w, newSource(w, "sealed", "old"))
		root := pkitest.New(t, "root", nil, func(s *pkitest.Spec) { s.PermittedURIDomains = []string{"corp.example"} })
		r := m.servers[0].rotation
		q := planner.Request{Kind: document.KindRoot, Reason: document.ReasonRequested, NewRoot: planner.NewRoot{Certificate: root.Cert}}
		_, err := r.Planner.Plan(q)
		checkRefusal(t, err, "not of cluster.local")
		checkRefusal(t, m.rotateAt(0, q), "not of cluster.local")
		q.Migrate = &phases.Target{Domain: must(trust.ParseDomain("other.example")), Share: phases.All}
		checkRefusal(t, m.rotateAt(0, q), "not of other.example")
		q.Migrate.Domain = must(trust.ParseDomain("corp.example"))
		_, err = r.Planner.Plan(q)
		m.Check(err)
	})
}

// Until the new root has signed an issuer, the status promises no end, and the stolen root signs no other issuer.
func TestCompromiseAwaitsItsIssuer(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		old := newSource(w, "offline", "old")
		next := newSource(w, "offline", "new")
		m := startFrom(w, old)
		s := m.servers[0]
		ctx := t.Context()
		m.Check(m.rotateAt(0, planner.Request{
			Kind: document.KindRoot, Reason: document.ReasonCompromised, Deadline: time.Minute,
			NewRoot: planner.NewRoot{Certificate: next.Root.Cert},
		}))
		m.Within(time.Minute, m.inPhase(document.PhaseDistribute))
		m.Throughout(time.Now().Add(2*time.Minute), func() error {
			if r := s.rotations.Current(); r.GetTrustedUntil() != nil || r.GetLatest() != nil {
				return fmt.Errorf("the status promises an end: %v", r)
			}
			return nil
		})
		csr := must(s.state.authority.Requests.ForAdmin(ctx, "test", "", false))
		checkRefusal(t, s.state.authority.Importer.Import(ctx, "test", must(old.Sign(ctx, csr))), "removes as compromised")
		m.Check(s.state.authority.Importer.Import(ctx, "test", must(next.Sign(ctx, csr))))
		m.Within(sourceTTL, m.trustsOnly(pki.ID(next.Root.Cert)))
	})
}

// A renewal under the old root neither ends an issuer's compromise nor makes the server forget the stolen key.
func TestRenewalDuringACompromiseKeepsTheTaint(t *testing.T) {
	sourceTest(t, false, func(t *testing.T, w *world.World) {
		old := newSource(w, "offline", "old")
		next := newSource(w, "offline", "new")
		old.Lifetime = 3 * sourceTTL
		m := startFrom(w, old)
		s := m.servers[0]
		ctx := t.Context()
		stolen := s.state.authority.Signing.InUse().Certificate()
		m.Check(m.rotateAt(0, planner.Request{
			Kind: document.KindIssuer, Reason: document.ReasonCompromised,
			NewRoot: planner.NewRoot{Certificate: next.Root.Cert},
		}))
		time.Sleep(time.Until(stolen.NotBefore.Add(stolen.NotAfter.Sub(stolen.NotBefore) * 2 / 5)))
		m.Check(s.state.authority.Importer.Import(ctx, "test", must(old.Sign(ctx, must(s.state.authority.Requests.ForAdmin(ctx, "test", "", false))))))
		m.Within(time.Minute, func() error {
			if x := m.state().Succession().Predecessor(); x.ID == pki.ID(stolen) {
				return fmt.Errorf("the predecessor is still %s", x.ID)
			}
			return nil
		})
		abort := func() error {
			return phases.Abort(s.state.authority.Document().Clone(), s.state.settings.Storage.domain, "test", time.Now())
		}
		checkRefusal(t, abort(), "the rotation has to finish")

		m.Check(s.state.authority.Importer.Import(ctx, "test", must(next.Sign(ctx, must(s.state.authority.Requests.ForAdmin(ctx, "test", "", false))))))
		m.Within(4*sourceTTL, m.trustsOnly(pki.ID(next.Root.Cert)), m.inPhase(""))
		checkRefusal(t, m.state().Taints().CheckUntainted(stolen), "given up as compromised")
	})
}

func TestRollbackOfAnotherRotationIsReported(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		m := startFrom(w, newSource(w, "sealed", "old"))
		m.Check(m.rotateTo(planner.Generate))
		m.change("pause")
		m.Config["rotation"] = fmt.Sprintf("{replace: {root: %q, with: generate, rollback: true}}", m.activeRoot())
		m.restart()
		m.Within(time.Minute, m.reportsOnly("rotation.config", "chancery rotate rollback"))
		m.change("rollback")
		m.Within(time.Minute, m.inPhase(""), m.reportsOnly())
	})
}

// Files do not start a rotation again after its rollback, so the finding has the command that does.
func TestSecondAttemptAfterARollbackOfFiles(t *testing.T) {
	sourceTest(t, false, func(t *testing.T, w *world.World) {
		next := newSource(w, "root-in-files", "new")
		m := startFrom(w, newSource(w, "root-in-files", "old"))
		m.supply(next)
		m.Within(sourceTTL, m.inPhase(document.PhaseReissue))
		m.change("rollback")
		fingerprint := pki.Fingerprint(next.Root.Cert)
		m.Within(4*sourceTTL, m.inPhase(""), m.reportsOnly("source.unused", "--new-root "+fingerprint))
		m.Check(m.rotateTo(fingerprint))
		m.Within(4*sourceTTL, m.trustsOnly(pki.ID(next.Root.Cert)), m.inPhase(""), m.reportsOnly())
	})
}
