package server

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

type testChain = []*pkitest.CA

// plug writes both replicas' files.
func (m *simulatedCA) plug(chain testChain, roots ...*pkitest.CA) {
	for _, r := range m.Replicas {
		for name, text := range pkitest.CACerts(chain, roots...) {
			r.Write("ca/"+name, text)
		}
	}
}

// serves holds if each SVID has this chain.
func (m *simulatedCA) serves(chain ...*pkitest.CA) func() error {
	same := func(c *x509.Certificate, o *pkitest.CA) bool { return c.Equal(o.Cert) }
	return m.eachSVID(func(v *world.X509View) error {
		if n := len(v.Chain); !slices.EqualFunc(v.Chain[1:], chain, same) {
			return fmt.Errorf("its chain has %d certificates, the last from %q", n, v.Chain[n-1].Issuer)
		}
		return nil
	})
}

func crossSign(t *testing.T, of, by *pkitest.CA) *pkitest.CA {
	return pkitest.New(t, "", by, pkitest.Renews(of))
}

// crossForms return the first chain under the old root, the chains in the files at the first and second step, and the
// chain that SVIDs have in the end.
var crossForms = map[string]func(t *testing.T, old, next *pkitest.CA) (first, one, two, last testChain){
	"issuer key": func(t *testing.T, old, next *pkitest.CA) (_, _, _, _ testChain) {
		before := testChain{pkitest.New(t, "issuer", old)}
		after := testChain{crossSign(t, before[0], next)}
		return before, before, after, after
	},
	"issuer key under another name": func(t *testing.T, old, next *pkitest.CA) (_, _, _, _ testChain) {
		before := testChain{pkitest.New(t, "issuer", old)}
		after := testChain{pkitest.New(t, "renamed", next, func(s *pkitest.Spec) { s.Key = before[0].Key })}
		return before, before, after, after
	},
	"middle CA": func(t *testing.T, old, next *pkitest.CA) (_, _, _, _ testChain) {
		middle := pkitest.New(t, "middle", old)
		issuer := pkitest.New(t, "issuer", middle)
		again := crossSign(t, middle, next)
		both := testChain{issuer, middle, again}
		return testChain{issuer, middle}, both, both, testChain{issuer, again}
	},
	"new root": func(t *testing.T, old, next *pkitest.CA) (_, _, _, _ testChain) {
		chain := testChain{pkitest.New(t, "issuer", next), crossSign(t, next, old)}
		return chain, chain, chain, chain
	},
	"old root": func(t *testing.T, old, next *pkitest.CA) (_, _, _, _ testChain) {
		before := testChain{pkitest.New(t, "issuer", old), crossSign(t, old, next)}
		after := testChain{pkitest.New(t, "next issuer", next)}
		return before[:1], before, after, after
	},
}

// Each form takes the three steps, or all at once, or is rolled back. Both replicas restart in each phase. The agents
// accept each other throughout, and so does a client that never renews.
func TestEveryFormOfCrossSigning(t *testing.T) {
	t.Parallel()
	for name, form := range crossForms {
		for _, way := range []string{"steps", "at once", "rollback", "abort"} {
			t.Run(name+"/"+way, func(t *testing.T) {
				quick := way == "steps" && (name == "issuer key" || name == "new root")
				sourceTest(t, quick, func(t *testing.T, w *world.World) {
					old := pkitest.New(t, "old", nil)
					next := pkitest.New(t, "new", nil)
					first, one, two, last := form(t, old, next)
					m := startFrom(w, pluggedFiles(w, old, first...))
					defer m.Always(m.podsWork)()
					m.holdPhases()
					if way == "at once" {
						m.plug(two, next)
					} else {
						m.plug(one, old, next)
					}
					stays := m.runCrossRotation(way, old, next, two)
					if stays == old {
						last = first
						m.plug(first, old)
					}
					m.Within(4*sourceTTL, func() error { m.release(); return m.inPhase("")() })
					m.Within(sourceTTL, m.trustsOnly(pki.ID(stays.Cert)))
					m.restart()
					m.Within(12*time.Minute, m.serves(last...), m.reportsOnly(), m.podsWork)
					served := must(m.servers[0].state.authority.Signing.Issuer()).Chain()
					endsOutside := !pki.Issued(stays.Cert, served[len(served)-1])
					if harm, _ := m.servers[0].rotation.Planner.CrossAdvice.CrossHarm(); strings.Contains(harm, "you supply") != endsOutside {
						t.Errorf("the chain ends outside the bundle: %t, but the warning is %q", endsOutside, harm)
					}
					m.Within(12*time.Minute, func() error { // the SVIDs above may be from before the rotation
						if n := len(must(m.servers[0].state.authority.Signing.Issuer()).Chain()); n != len(last) {
							return fmt.Errorf("the issuer's chain has %d certificates", n)
						}
						return nil
					})
				})
			})
		}
	}
}

// runCrossRotation takes a rotation that has started to its last phase, and returns the root that stays.
func (m *simulatedCA) runCrossRotation(way string, old, next *pkitest.CA, two testChain) (stays *pkitest.CA) {
	enter := func(phase document.Phase) {
		m.T.Helper()
		m.release()
		m.Within(4*sourceTTL, m.inPhase(phase))
		m.restart()
	}
	m.Within(time.Minute, m.inPhase(document.PhasePrepare))
	enter(document.PhaseDistribute)
	if way != "at once" {
		m.plug(two, old, next)
	}
	m.Within(3*sourceTTL, func() error {
		if m.state().Succession().Successor() == nil {
			return errors.New("there is no successor")
		}
		return nil
	})
	if way == "abort" {
		time.Sleep(time.Millisecond) // a pass of the leader at the same instant would race with the abort
		m.release()
		m.change("abort")
		return old
	}
	enter(document.PhaseActivate)
	enter(document.PhaseReissue)
	if stays = next; way == "rollback" {
		time.Sleep(sourceTTL)
		m.release()
		m.change("rollback")
		enter(document.PhaseReissue)
		stays = old
	} else {
		m.plug(two, next)
	}
	enter(document.PhaseRetire)
	return stays
}

// startRecertified starts a CA whose issuer expires after a time, and returns that key's certificate from a new root.
func startRecertified(w *world.World, expiry time.Duration) (m *simulatedCA, old, next, again *pkitest.CA) {
	t := w.T
	old = pkitest.New(t, "old", nil)
	next = pkitest.New(t, "new", nil)
	issuer := pkitest.New(t, "issuer", old, func(s *pkitest.Spec) { s.NotAfter = time.Now().Add(expiry) })
	return startFrom(w, pluggedFiles(w, old, issuer), "siblings: []"), old, next, crossSign(t, issuer, next)
}

// No consumer can show which of a key's certificates it has, so the old root stays until its leaves have expired. The
// key's one CRL lists the serials from both certificates, and outlasts the first.
func TestOneKeyWithTwoCertificates(t *testing.T) {
	sourceTest(t, false, func(t *testing.T, w *world.World) {
		m, old, next, again := startRecertified(w, 30*time.Minute)
		defer m.Always(m.podsWork)()
		revoke := func(leaf *x509.Certificate) func() error {
			serial := fmt.Sprintf("%x", leaf.SerialNumber.Bytes())
			must(m.servers[0].state.authority.Revoker.Revoke(t.Context(), document.Revocation{
				Predicate: document.Predicate{Serial: serial}, Time: time.Now(), Until: new(time.Now().Add(time.Hour)),
			}))
			return m.revokes(leaf)
		}
		earlier := revoke(must(m.issue(time.Minute)))
		m.Within(time.Minute, earlier)
		m.plug(testChain{again}, old, next)
		m.Within(2*sourceTTL, m.inPhase(document.PhaseReissue))
		m.plug(testChain{again}, next)
		m.Within(time.Minute, func() error {
			if gates := fmt.Sprint(m.servers[0].rotation.Status().Gates); !strings.Contains(gates, "keeps its key") {
				return errors.New(gates)
			}
			return nil
		})
		m.Within(3*sourceTTL, m.trustsOnly(pki.ID(next.Cert)), m.inPhase(""), m.serves(again))
		m.Throughout(m.Began.Add(35*time.Minute), m.podsWork, m.ready)
		m.Within(time.Minute, earlier, revoke(must(m.issue(time.Minute))))
	})
}

func TestALongLeafKeepsTheOldRootOfASharedKey(t *testing.T) {
	sourceTest(t, false, func(t *testing.T, w *world.World) {
		m, _, next, again := startRecertified(w, 7*day)
		leaf := must(m.issue(20 * time.Minute))
		m.plug(testChain{again}, next)
		m.Within(2*sourceTTL, func() error { // the client acknowledges the new root by calling again
			time.Sleep(10 * time.Second)
			must(m.issue(time.Minute))
			return m.inPhase(document.PhaseReissue)()
		})
		m.Throughout(leaf.NotAfter, m.inPhase(document.PhaseReissue))
		m.Within(time.Hour, m.inPhase(""))
	})
}

func (m *simulatedCA) compromise(root planner.NewRoot) error {
	return m.rotateAt(1, planner.Request{
		Kind: document.KindRoot, Reason: document.ReasonCompromised, NewRoot: root,
	})
}

func TestARootThatCertifiedAStolenKeyIsNoSuccessor(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		m, old, next, again := startRecertified(w, 7*day)
		m.holdPhases()
		m.plug(testChain{again}, old, next)
		m.Within(time.Minute, m.inPhase(document.PhasePrepare))
		for _, phase := range []document.Phase{document.PhaseDistribute, document.PhaseActivate} {
			m.release()
			m.Within(3*sourceTTL, m.inPhase(phase), func() error {
				if m.state().Succession().Successor() == nil {
					return errors.New("there is no successor")
				}
				return nil
			})
			time.Sleep(5 * time.Second) // for the follower
			err := m.compromise(planner.NewRoot{Certificate: next.Cert})
			if err == nil || !strings.Contains(err.Error(), "has certified the compromised key") {
				t.Fatalf("in %s: %v", phase, err)
			}
		}
		third := pkitest.New(t, "third", nil)
		m.Within(time.Minute, func() error { m.release(); return m.compromise(planner.NewRoot{Certificate: third.Cert}) })
		for _, a := range m.state().Authorities {
			if (a.Tainted == nil) != (a.ID == pki.ID(third.Cert)) {
				t.Errorf("%s %s under %s has the taint %v", a.Kind, a.ID, a.RootID(), a.Tainted)
			}
		}
		m.plug(testChain{crossSign(t, again, third)}, third)
		m.Within(time.Minute, m.reportsOnly("issuer-files.unusable", "given up as compromised"))
		if m.state().Succession().Successor() != nil {
			t.Error("the tainted key is the successor")
		}
	})
}

func TestNoCrossCertificateOfATaintedRootIsServed(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		old := pkitest.New(t, "old", nil)
		next := pkitest.New(t, "new", nil)
		m := startFrom(w, pluggedFiles(w, old, pkitest.New(t, "issuer", old)))
		m.Check(m.compromise(planner.NewRoot{Certificate: next.Cert}))
		chain := testChain{pkitest.New(t, "next issuer", next), crossSign(t, next, old)}
		m.plug(chain, next)
		defer m.Always(func() error {
			if len(m.svid().Chain) > 2 {
				return errors.New("the cross-certificate is served")
			}
			return nil
		})()
		m.Within(3*sourceTTL, m.trustsOnly(pki.ID(next.Cert)), m.inPhase(""), m.serves(chain[0]))
		time.Sleep(sourceTTL)
	})
}

func TestACrossCertificateComesAndExpires(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		root := pkitest.New(t, "root", nil)
		issuer := pkitest.New(t, "issuer", root)
		m := startFrom(w, pluggedFiles(w, root, issuer))
		defer m.Always(m.podsWork)()
		cross := pkitest.New(t, "", pkitest.New(t, "other", nil), pkitest.Renews(root), func(s *pkitest.Spec) {
			s.NotBefore = time.Now()
			s.NotAfter = time.Now().Add(4 * sourceTTL)
		})
		m.plug(testChain{issuer, cross}, root)
		m.Within(sourceTTL, m.serves(issuer, cross))
		time.Sleep(time.Until(cross.Cert.NotAfter))
		m.Within(sourceTTL, m.serves(issuer), m.ready, m.reportsOnly())
	})
}

// An offline root certifies the key that the server already has, and the import brings the root's cross-certificate.
func TestImportOfTheIssuerKeyUnderANewRoot(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		old := newSource(w, "offline", "old")
		next := pkitest.New(t, "new", nil)
		m := startFrom(w, old)
		defer m.Always(m.podsWork)()
		a := m.servers[0].state.authority
		current := must(a.Signing.Issuers()).First
		again := crossSign(t, &pkitest.CA{Cert: current.Certificate(), Key: current.Key}, next)
		cross := crossSign(t, next, old.Root)
		chain := []*x509.Certificate{again.Cert, cross.Cert, old.Root.Cert}
		if a.Importer.Import(t.Context(), "test", chain) == nil {
			t.Fatal("the import needs no rotation")
		}
		m.Check(m.rotateAt(0, planner.Request{
			Kind: document.KindRoot, Reason: document.ReasonNow, NewRoot: planner.NewRoot{Certificate: next.Cert},
		}))
		m.Check(a.Importer.Import(t.Context(), "test", chain))
		m.Within(4*sourceTTL, m.trustsOnly(pki.ID(next.Cert)), m.inPhase(""), m.serves(again, cross))
		m.restart()
		onlyOld := must(trust.NewBundle(m.domain(), 1, []*x509.Certificate{old.Root.Cert}))
		if _, _, err := trust.Verify(m.svid().Chain, onlyOld.Of, time.Now()); err != nil {
			t.Error(err)
		}
	})
}
