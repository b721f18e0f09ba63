package server

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/pki"
	"github.com/chancery-project/chancery/internal/pki/pkitest"
	"github.com/chancery-project/chancery/rotate/staged"
	"github.com/chancery-project/chancery/rotate/stages"
	"github.com/chancery-project/chancery/trust"
)

// These tests make an admin's mistakes around a new root.

func (m *sourceMesh) refuses(err error, part string) {
	m.t.Helper()
	if err == nil || !strings.Contains(err.Error(), part) {
		m.t.Errorf("got %v; want an error with %q", err, part)
	}
}

func TestRootThatRulesOutTheDomainIsRefused(t *testing.T) {
	sourceTest(t, true, func(t *testing.T) {
		m := startSourceMesh(t, newSource(t, "sealed", "old"), "")
		root := pkitest.New(t, "root", nil, func(s *pkitest.Spec) { s.PermittedURIDomains = []string{"corp.example"} })
		r := m.servers[0].rotation
		q := staged.Asked{Kind: document.KindRoot, Reason: document.ReasonAsked, NewRoot: staged.NewRoot{Certificate: root.Cert}}
		_, err := r.Plan(q)
		m.refuses(err, "not of cluster.local")
		m.refuses(r.Start(t.Context(), "test", q), "not of cluster.local")
		q.Migrate = &stages.Target{Domain: must(trust.ParseDomain("other.example")), Share: stages.All}
		m.refuses(r.Start(t.Context(), "test", q), "not of other.example")
		q.Migrate.Domain = must(trust.ParseDomain("corp.example"))
		_, err = r.Plan(q)
		m.check(err)
	})
}

// Until the new root has signed an issuer, the status promises no end, and the stolen root signs no other issuer.
func TestCompromiseAwaitsItsIssuer(t *testing.T) {
	sourceTest(t, true, func(t *testing.T) {
		old, next := newSource(t, "offline", "old"), newSource(t, "offline", "new")
		m := startSourceMesh(t, old, "")
		s, ctx := m.servers[0], t.Context()
		m.check(s.rotation.Start(ctx, "test", staged.Asked{
			Kind: document.KindRoot, Reason: document.ReasonCompromised, Deadline: time.Minute,
			NewRoot: staged.NewRoot{Certificate: next.root.Cert},
		}))
		m.within(time.Minute, m.inPhase(document.PhaseDistribute))
		m.throughout(time.Now().Add(2*time.Minute), func() error {
			if r := s.rotations.Current(); r.GetTrustedUntil() != nil || r.GetLatest() != nil {
				return fmt.Errorf("the status promises an end: %v", r)
			}
			return nil
		})
		csr := must(s.authority.Request(ctx, "test", false))
		m.refuses(s.authority.Import(ctx, "test", must(old.Sign(ctx, csr))), "removes as compromised")
		m.check(s.authority.Import(ctx, "test", must(next.Sign(ctx, csr))))
		m.within(sourceTTL, m.trustsOnly(pki.ID(next.root.Cert)))
	})
}

// A renewal under the old root neither ends an issuer's compromise nor makes the server forget the stolen key.
func TestRenewalDuringACompromiseKeepsTheTaint(t *testing.T) {
	sourceTest(t, false, func(t *testing.T) {
		old, next := newSource(t, "offline", "old"), newSource(t, "offline", "new")
		old.lifetime = 3 * sourceTTL
		m := startSourceMesh(t, old, "")
		s, ctx := m.servers[0], t.Context()
		stolen := s.authority.InUse().Certificate()
		m.check(s.rotation.Start(ctx, "test", staged.Asked{
			Kind: document.KindIssuer, Reason: document.ReasonCompromised,
			NewRoot: staged.NewRoot{Certificate: next.root.Cert},
		}))
		time.Sleep(time.Until(stolen.NotBefore.Add(stolen.NotAfter.Sub(stolen.NotBefore) * 2 / 5)))
		m.check(s.authority.Import(ctx, "test", must(old.Sign(ctx, must(s.authority.Request(ctx, "test", false))))))
		m.within(time.Minute, func() error {
			if x := m.state().Predecessor(); x.ID == pki.ID(stolen) {
				return fmt.Errorf("the predecessor is still %s", x.ID)
			}
			return nil
		})
		abort := func() error {
			return stages.Abort(s.authority.Document().Clone(), s.settings.domain, "test", time.Now())
		}
		m.refuses(abort(), "the rotation has to finish")

		m.check(s.authority.Import(ctx, "test", must(next.Sign(ctx, must(s.authority.Request(ctx, "test", false))))))
		m.within(4*sourceTTL, m.trustsOnly(pki.ID(next.root.Cert)), m.inPhase(""))
		m.refuses(m.state().CheckUntainted(stolen), "given up as compromised")
	})
}

func TestRollbackOfAnotherRotationIsReported(t *testing.T) {
	sourceTest(t, true, func(t *testing.T) {
		m := startSourceMesh(t, newSource(t, "sealed", "old"), "")
		m.check(m.rotateTo(staged.Generate))
		m.change("pause")
		m.extra = fmt.Sprintf("rotation: {replace: {root: %q, with: generate, rollback: true}}\n", m.activeRoot())
		m.restart()
		m.within(time.Minute, m.reports("rotation.config", "chancery rotate rollback"))
		m.change("rollback")
		m.within(time.Minute, m.inPhase(""), m.reports())
	})
}

// Files do not start a rotation again after its rollback, so the finding has the command that does.
func TestSecondAttemptAfterARollbackOfFiles(t *testing.T) {
	sourceTest(t, false, func(t *testing.T) {
		next := newSource(t, "root-in-files", "new")
		m := startSourceMesh(t, newSource(t, "root-in-files", "old"), "")
		m.supply(next, 0, 1)
		m.within(sourceTTL, m.inPhase(document.PhaseReissue))
		m.change("rollback")
		fingerprint := pki.Fingerprint(next.root.Cert)
		m.within(4*sourceTTL, m.inPhase(""), m.reports("source.unused", "--new-root "+fingerprint))
		m.check(m.rotateTo(fingerprint))
		m.within(4*sourceTTL, m.trustsOnly(pki.ID(next.root.Cert)), m.inPhase(""), m.reports())
	})
}
