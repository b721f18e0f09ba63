package controller

import (
	"crypto/x509"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/trust/pki"
)

var (
	plannedRoot  = planner.Request{Kind: document.KindRoot, Reason: document.ReasonNow}
	stolenIssuer = planner.Request{Kind: document.KindIssuer, Reason: document.ReasonCompromised}
)

// crossSigningReplicas has three replicas that cross-sign, of which a leads.
type crossSigningReplicas struct {
	*replicaSet
	a *server
}

func newCrossSigningReplicas(t *testing.T, change ...func(*authority.Config)) crossSigningReplicas {
	w := newReplicaSet(t, "a b c", func(c *authority.Config) {
		c.CrossSign = new(true)
		for _, f := range change {
			f(c)
		}
	})
	a := w.makeLeader("a")
	a.m.config.UndoFor = 24 * time.Hour
	return crossSigningReplicas{w, a}
}

func (w crossSigningReplicas) root() *x509.Certificate {
	return must(must(w.a.k.Document().Active(td, document.KindRoot)).X509())
}

func (w crossSigningReplicas) rotate(q planner.Request, until document.Phase) {
	w.t.Helper()
	must(0, w.a.m.Starter.Start(w.t.Context(), "admin", q))
	w.runUntil("a", until)
}

func (w crossSigningReplicas) change(what string) error {
	return w.a.m.Commands.Change(w.t.Context(), "admin", Change{What: what})
}

func (w crossSigningReplicas) plan(q planner.Request) string {
	return strings.Join(must(w.a.m.Planner.Plan(q)).Notes, "\n")
}

// expectCross checks that every replica serves exactly one cross-certificate from a root, or none if that is nil.
func (w crossSigningReplicas) expectCross(when string, signer *x509.Certificate) {
	w.t.Helper()
	for _, s := range w.all {
		s.k.Refresh(w.t.Context())
		chain := must(s.k.Signing.Issuer()).Chain()
		if (signer == nil && len(chain) != 1) || (signer != nil && (len(chain) != 2 || !pki.Leads(chain, signer))) {
			w.t.Fatalf("%s: %s serves %d certificates, the last from %s", when, s.name, len(chain), chain[len(chain)-1].Issuer)
		}
	}
}

// reportStale makes replica c report these programs, and the others none.
func (w crossSigningReplicas) reportStale(names ...string) {
	w.acknowledge(w.names()...)
	for name, n := range w.records {
		var stale statusrecord.Tally
		if name == "c" {
			stale.Add(len(names), names...)
		}
		n.Evidence.Stale = ""
		if stale.Count > 0 {
			n.Evidence.Stale = stale.Record()
		}
		n.Evidence.Unverified = stale.Record()
		w.records[name] = n
	}
}

func expectText(t *testing.T, text string, words ...string) {
	t.Helper()
	for _, word := range words {
		if !strings.Contains(text, word) {
			t.Errorf("no %q in: %s", word, text)
		}
	}
}

func TestSVIDsCarryOneCrossCertificate(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newCrossSigningReplicas(t)
		first := w.root()
		expectText(t, w.plan(plannedRoot), "the old root cross-signs", "demands a CRL")
		w.rotate(plannedRoot, document.PhaseDistribute)
		if s := w.state(); len(s.CrossSigning().Certificates(s.Succession().Successor(), time.Now())) > 0 {
			t.Error("a trial certificate would carry it")
		}
		w.runUntil("a", "")
		second := w.root()
		must(0, w.change("commit"))
		w.rotate(planner.Request{Kind: document.KindIssuer, Reason: document.ReasonNow}, "")
		w.expectCross("after a commit and a new issuer", first)
		must(0, w.change("stop-cross-certificate"))
		w.expectCross("stopped", nil)
		must(0, w.change("resume-cross-certificate"))
		w.expectCross("resumed", first)
		w.a.audited(t, "cross-certificate stop", pki.ID(first))

		w.rotate(plannedRoot, "")
		w.expectCross("after the second rotation", second)
		must(0, w.change("rollback"))
		w.runUntil("a", "")
		w.expectCross("after its rollback", first)
		if n := len(w.state().CrossSigned); n != 2 {
			t.Errorf("%d records", n)
		}
	})
}

func TestThePlanSaysWhyARotationIsNotCrossSigned(t *testing.T) {
	asIs := func(*authority.Config) {}
	for why, c := range map[string]struct {
		q      planner.Request
		change func(*authority.Config)
	}{
		"rotation.crossSign: true": {plannedRoot, func(c *authority.Config) { c.CrossSign = nil }},
		"ML-DSA":                   {plannedRoot, func(c *authority.Config) { c.KeyType = ca.MLDSA65 }},
		"could outlast": {plannedRoot, func(c *authority.Config) {
			c.RootTTL = 20 * time.Hour
			c.IssuerTTL = 10 * time.Hour
		}},
		"another trust domain": {migrationRequest(100), asIs},
		"a key is compromised": {stolenIssuer, asIs},
	} {
		bubble(t, func(t *testing.T) {
			w := newCrossSigningReplicas(t, c.change)
			w.acknowledge(w.names()...)
			expectText(t, w.plan(c.q), why, "will reject its peers")
			if w.rotate(c.q, document.PhaseDistribute); len(w.state().CrossSigned) > 0 {
				t.Errorf("%s: it is cross-signed", why)
			}
		})
	}
}

func TestALostRootKeyHoldsTheRotationUntilItIsForced(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newCrossSigningReplicas(t)
		must(0, w.keys.Delete(t.Context(), w.state().Authorities.Get(document.KindRoot, pki.ID(w.root())).KeyRef))
		w.rotate(plannedRoot, document.PhasePrepare)
		w.a.m.reconcile(t.Context(), time.Now())
		expectText(t, w.a.m.Status().Failure, "cannot cross-sign", "--force")
		must(0, w.change("rollback"))
		w.rotate(planner.Request{Kind: document.KindRoot, Reason: document.ReasonNow, Force: true}, "")
		w.expectCross("forced", nil)
		w.a.audited(t, "proceeds with --force", "cannot cross-sign")

		working := w.root()
		w.rotate(planner.Request{Kind: document.KindRoot, Reason: document.ReasonNow, Force: true}, "")
		w.expectCross("forced, with a key that works", working)
	})
}

func TestDependentsOfACrossCertificateAreNamedAndAwaited(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newCrossSigningReplicas(t)
		w.rotate(plannedRoot, "")
		w.a.m.config.RootMaxAge = 10 * time.Hour
		time.Sleep(11 * time.Hour)
		for _, report := range []func(){func() {}, func() { w.reportStale("billing") }} {
			report() // at first the records are too old to tell
			if w.makeLeader("a").m.reconcile(t.Context(), time.Now()); w.phase() != "" {
				t.Fatal("rootMaxAge did not wait")
			}
		}
		_, ending, _ := w.a.m.Planner.CrossAdvice.CrossProblems()
		expectText(t, ending, "rootMaxAge waits", "billing")
		expectText(t, w.plan(plannedRoot), "no longer carry", "billing")

		w.reportStale()
		absent := w.records["c"]
		absent.Evidence.Stale = statusrecord.Tally{}.Record()
		w.records["c"] = absent
		if w.a.m.reconcile(t.Context(), time.Now()); w.phase() != "" {
			t.Fatal("rootMaxAge did not wait for an absent agent's program")
		}
		_, ending, _ = w.a.m.Planner.CrossAdvice.CrossProblems()
		expectText(t, ending, "rootMaxAge waits", "has left its replica")

		w.reportStale()
		if w.a.m.reconcile(t.Context(), time.Now()); w.phase() == "" {
			t.Error("rootMaxAge still waits")
		}
		w.reportStale("billing")
		_, ending, _ = w.a.m.Planner.CrossAdvice.CrossProblems()
		expectText(t, ending, "ends with rotation", "billing")
	})
}

func TestARotationThatCutsOffAKnownProgramIsRefused(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newCrossSigningReplicas(t)
		breaks := func(q planner.Request) string { return strings.Join(must(w.a.m.Planner.Plan(q)).Breaks, "\n") }
		w.rotate(plannedRoot, "")
		w.reportStale("billing")
		stale, _, _ := w.a.m.Planner.CrossAdvice.CrossProblems()
		expectText(t, stale, "billing")
		for _, q := range []planner.Request{plannedRoot, migrationRequest(100)} {
			expectText(t, breaks(q), "lose the cross-certificate", "billing")
			expectText(t, fmt.Sprint(w.a.m.Starter.Start(t.Context(), "admin", q)), "billing", "--force")
		}
		if got := breaks(planner.Request{Kind: document.KindIssuer, Reason: document.ReasonNow}); got != "" {
			t.Errorf("an issuer rotation keeps the cross-certificate, but breaks: %s", got)
		}
		must(0, w.change("stop-cross-certificate"))
		w.rotate(plannedRoot, document.PhaseDistribute)
	})
}

func TestACrossCertificateExpiresBeforeItsSigner(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newCrossSigningReplicas(t, func(c *authority.Config) { c.IssuerTTL = c.RootTTL })
		old := w.root()
		time.Sleep(100 * time.Hour)
		w.rotate(plannedRoot, "")
		if _, ending, _ := w.a.m.Planner.CrossAdvice.CrossProblems(); ending != "" {
			t.Error("too early:", ending)
		}
		time.Sleep(time.Until(old.NotAfter) - ca.DefaultMaxTTL - time.Minute)
		w.reportStale("billing")
		_, ending, _ := w.a.m.Planner.CrossAdvice.CrossProblems()
		expectText(t, ending, "leaves new SVIDs at", "billing")
		w.expectCross("while SVIDs expire first", old)
		time.Sleep(2 * time.Minute)
		w.expectCross("afterwards", nil)
	})
}

func TestACompromiseReachesEverySigner(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newCrossSigningReplicas(t)
		first := w.root()
		backup := w.a.k.Document().Clone()
		w.rotate(plannedRoot, "")
		second := w.root()
		w.rotate(plannedRoot, "")
		must(0, w.change("commit"))
		w.reportStale("billing")
		expectText(t, w.plan(stolenIssuer), "accepts the thief", pki.ID(first), pki.ID(second), "billing")
		w.rotate(stolenIssuer, document.PhasePrepare)
		w.expectCross("from the start", nil)
		w.runUntil("a", "")
		w.reportStale("billing")
		_, _, exposed := w.a.m.Planner.CrossAdvice.CrossProblems()
		expectText(t, exposed, pki.ID(first), "billing")
		expectText(t, w.change("rollback").Error(), "tainted")

		document.KeepExport(backup, w.a.k.Document())
		if s := backup.Of(td); s.Authorities.Get(document.KindRoot, pki.ID(first)).Tainted == nil || len(s.CrossSigned) != 2 {
			t.Errorf("a restore trusts the first root again, or has only %d records", len(s.CrossSigned))
		}
	})
}

func TestACompromiseCannotEndOnACrossSigner(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newCrossSigningReplicas(t)
		var signers []*x509.Certificate
		for range 3 {
			signers = append(signers, w.root())
			w.rotate(plannedRoot, "")
			must(0, w.change("commit"))
		}
		s := w.state()
		issuer := must(w.a.k.Document().Active(td, document.KindIssuer))
		for i, signer := range signers {
			if s.Taints().CheckUncertified(signer) != nil || s.Taints().CheckUncertified(signer, issuer) == nil {
				t.Errorf("root %d should be refused as the successor, but only if a key under it is stolen", i)
			}
		}
	})
}

func TestACrossSignersExposureOutlastsLaterDeclarationsAndAborts(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newCrossSigningReplicas(t)
		first := pki.ID(w.root())
		expectExposed := func() {
			t.Helper()
			w.reportStale("billing")
			_, _, exposed := w.a.m.Planner.CrossAdvice.CrossProblems()
			expectText(t, exposed, first, "billing")
		}
		w.rotate(plannedRoot, "")
		w.rotate(stolenIssuer, "")
		w.rotate(stolenIssuer, document.PhasePrepare)
		expectExposed()
		w.runUntil("a", "")
		expectExposed()
		w.rotate(plannedRoot, document.PhaseDistribute)
		must(0, w.change("rollback"))
		w.runUntil("a", "")
		expectExposed()
	})
}

func TestRootMaxAgeWaitsForAClustersPrograms(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newCrossSigningReplicas(t)
		w.rotate(plannedRoot, "")
		w.reportStale("billing")
		report := w.a.m.Planner.Hierarchy.ReportForParent() // as a cluster's, whose findings do not all fit
		w.reportStale()
		if !report.NeedsCross || w.a.m.Planner.Hierarchy.ReportForParent().NeedsCross {
			t.Fatal("the report does not follow the programs")
		}
		doc := w.a.k.Document().Clone()
		doc.Of(td).Downstream = []document.DownstreamServer{{Cluster: "east", Until: time.Now().Add(time.Hour), Report: &report}}
		if !w.a.m.Planner.Dependents.AwaitsDependents(doc, time.Now()) {
			t.Error("rootMaxAge does not wait")
		}
		expectText(t, w.a.m.Planner.Dependents.Describe(doc, time.Now()), "programs in cluster east")
	})
}

func TestAnAbandonedIssuerKeepsItsCRLAndSharesItsTaint(t *testing.T) {
	for _, phase := range []document.Phase{document.PhaseReissue, document.PhaseRetire, ""} {
		bubble(t, func(t *testing.T) {
			w := newCrossSigningReplicas(t)
			old := w.root()
			w.rotate(plannedRoot, phase)
			abandoned := w.issues(w.a)
			must(0, w.change("rollback"))
			w.runUntil("a", "")
			w.expectCross("after the rollback", nil)
			signers := must(w.start("b", w.store).k.CRLs.Signers(t.Context()))
			if x := signers[len(signers)-1]; x.ID != abandoned || x.Issuer == nil || !pki.Leads(x.Chain, old) {
				t.Errorf("%s: the last signer of CRLs is %s: %v", phase, x.ID, x.Why)
			}
			w.rotate(stolenIssuer, document.PhasePrepare)
			if s := w.state(); s.Authorities.Get(document.KindIssuer, abandoned).Tainted == nil || s.Taints().CheckUntainted(old) == nil {
				t.Errorf("%s: the abandoned issuer or its signer is not tainted", phase)
			}
		})
	}
}

func TestRollbackReversesAMigration(t *testing.T) {
	for _, phase := range []document.Phase{document.PhaseDistribute, document.PhaseReissue, document.PhaseRetire, ""} {
		bubble(t, func(t *testing.T) {
			w := newCrossSigningReplicas(t)
			w.acknowledge(w.names()...)
			w.rotate(migrationRequest(100), phase)
			must(0, w.change("rollback"))
			w.runUntil("a", "")
			if err := w.change("rollback"); err == nil || w.a.k.CurrentDomain() != td {
				t.Fatalf("%s: the domain is %s; a second rollback returns %v", phase, w.a.k.CurrentDomain(), err)
			}
			w.rotate(migrationRequest(100), "")
			time.Sleep(24 * time.Hour)
			expectText(t, w.change("rollback").Error(), "trust migrate start --to cluster.local")
		})
	}
}

func TestIstiosChainNeverHasACrossCertificateWithItsSigner(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newCrossSigningReplicas(t)
		expect := func(chainLength, rootCount int) {
			t.Helper()
			chain, roots := must(w.a.k.Signing.Issuer()).ChainAndRoots()
			if len(chain) != chainLength || len(roots) != rootCount || (len(chain) == 2 && !roots[0].Equal(w.root())) {
				t.Errorf("%q: %d certificates and %d roots, the first %s", w.phase(), len(chain), len(roots), roots[0].Subject)
			}
		}
		w.rotate(plannedRoot, document.PhaseReissue)
		expect(1, 2)
		w.runUntil("a", "")
		expect(2, 1)
		w.rotate(plannedRoot, document.PhaseDistribute)
		expect(2, 2)
	})
}
