package server

import (
	"cmp"
	"crypto/x509"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/controller"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// certManagerCA makes certificates as the controller of cert-manager 1.21.1 was seen to. A renewal keeps the subject.
// With rotationPolicy Never it keeps the key, and after an upgrade from before 1.19 it changes the key identifier.
type certManagerCA struct {
	w            *world.World
	root, signer *pkitest.CA
}

func (c *certManagerCA) renew(old, by *pkitest.CA, policy string) *pkitest.CA {
	return pkitest.New(c.w.T, old.Cert.Subject.CommonName, by, func(s *pkitest.Spec) {
		switch policy {
		case "Never":
			pkitest.Renews(old)(s)
			s.SubjectKeyId = old.Cert.SubjectKeyId
		case "upgrade":
			pkitest.Twin(old)(s)
		}
		s.NotAfter = old.Cert.NotAfter.Add(day)
	})
}

// Each step renews the root and then the intermediate with the given policies. The Secret of an intermediate gets a
// renewed root only with its own renewal.
func TestCertManagerRenewals(t *testing.T) {
	steps := [][2]string{
		{"", "Never"}, {"", "upgrade"}, {"", "Always"}, {"Never", "Never"}, {"upgrade", "Never"}, {"Always", "Never"},
		{"upgrade", "upgrade"}, {"Always", "Always"},
	}
	for _, kind := range []string{"root-in-files", "files", "anchor", "parent"} {
		t.Run(kind, func(t *testing.T) {
			sourceTest(t, true, func(t *testing.T, w *world.World) {
				source := w.NewSource(strings.Replace(kind, "anchor", "files", 1), "cert-manager")
				source.FollowRoots = true
				source.Lifetime = 20 * time.Minute
				var above *pkitest.CA // the root that cert-manager lacks
				if kind == "anchor" {
					above = pkitest.New(t, "company", nil)
					source = source.Renewed(pkitest.New(t, "anchor", above))
				}
				m := startFrom(w, source)
				defer w.Always(m.podsWork)()
				c := certManagerCA{w, source.Root, source.Signer}
				for _, step := range steps {
					if step[0] != "" {
						c.root = c.renew(c.root, above, step[0])
					}
					c.signer = c.renew(c.signer, c.root, step[1])
					source = source.Renewed(c.root)
					if kind != "root-in-files" {
						source.Signer = c.signer
					}
					m.supply(source)
					time.Sleep(8 * time.Second)
					m.roll()
					t.Log(step)
					m.Within(30*time.Minute, m.trustsOnly(pki.ID(c.root.Cert)), m.inPhase(""), m.reportsOnly(),
						m.eachSVID(func(v *world.X509View) error {
							hasSigner := source.Signer == c.root || slices.ContainsFunc(v.Chain, c.signer.Cert.Equal)
							if !v.OwnRoots()[0].Equal(c.root.Cert) || !hasSigner {
								return errors.New("it lacks a renewed certificate")
							}
							return nil
						}))
				}
				for _, p := range m.state().Past {
					if len(p.Overrides) > 0 || p.Outcome != "done" {
						t.Errorf("rotation %s is %s, with the overrides %v", p.ID, p.Outcome, p.Overrides)
					}
				}
			})
		})
	}
}

func TestTwinIsNoNewKey(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		source := newSource(w, "offline", "company")
		m := startFrom(w, source)
		twin := planner.NewRoot{Certificate: pkitest.New(t, "root", nil, pkitest.Twin(source.Root)).Cert}
		checkRefusal(t, m.rotateAt(0, planner.Request{Kind: document.KindRoot, Reason: document.ReasonCompromised, NewRoot: twin}),
			"compromised key")
		checkRefusal(t, m.rotateAt(0, planner.Request{
			Kind: document.KindRoot, Reason: document.ReasonRequested, NewRoot: twin,
			Migrate: &phases.Target{Domain: must(trust.ParseDomain("b.example")), Share: 100},
		}), "needs its own key")
	})
}

func TestNewRootOfAParentWaitsForAnAdmin(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		source := newSource(w, "parent", "company")
		source.Lifetime = time.Hour
		m := startFrom(w, source)
		m.supply(source.Renewed(pkitest.New(t, "root", nil)))
		m.Within(35*time.Minute, m.reportsOnly("root.offered", "The issuer under the old root expires at"))
		if got := testutil.ToFloat64(m.servers[0].checker.OfferedRootGauge()); got != 1 || m.phase() != "" {
			t.Errorf("the metric is %v and the phase %q; want 1 and no rotation", got, m.phase())
		}
	})
}

// The ceremony takes several lifetimes of the old issuer.
func TestEachRootHasItsOwnRequest(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		old := newSource(w, "parent", "old")
		offline := newSource(w, "offline", "new")
		old.Lifetime = 20 * time.Minute
		m := startFrom(w, old)
		m.Check(m.rotateTo(offline.RootFile()))
		time.Sleep(time.Minute)
		request := func(root string) (der []byte) {
			m.Check(m.on(1, func() (err error) {
				der, err = m.servers[1].state.authority.Requests.ForAdmin(t.Context(), "test", root, false)
				return err
			}))
			return der
		}
		keyOf := func(der []byte) string {
			return string(must(x509.ParseCertificateRequest(der)).RawSubjectPublicKeyInfo)
		}
		der := request("")
		first := m.activeIssuer()
		if keyOf(request(pki.ID(old.Root.Cert))) == keyOf(der) {
			t.Error("both roots have the same request")
		}
		m.Throughout(time.Now().Add(45*time.Minute), m.podsWork)
		m.restart()
		if m.activeIssuer() == first || keyOf(request("")) != keyOf(der) {
			t.Fatal("the old issuer was not renewed, or the request has changed")
		}
		chain := must(offline.Sign(t.Context(), der))
		m.Check(m.on(1, func() error { return m.servers[1].state.authority.Importer.Import(t.Context(), "test", chain) }))
		m.Within(30*time.Minute, m.trustsOnly(pki.ID(offline.Root.Cert)), m.inPhase(""))
	})
}

func TestForcedIssuerUnderAParent(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		source := newSource(w, "parent", "company")
		m := startFrom(w, source)
		defer w.Always(m.podsWork)()
		old := m.activeIssuer()
		source.Set(world.Refusing)
		m.Check(m.rotateAt(1, planner.Request{Kind: document.KindIssuer, Reason: document.ReasonNow}))
		m.Within(time.Minute, m.waitsFor("the parent CA has not signed the new issuer yet"))
		source.Set(world.Working)
		m.Within(6*time.Minute, m.inPhase(""), m.eachSVID(func(v *world.X509View) error {
			if pki.ID(v.Chain[1]) == old {
				return errors.New("it is from the old issuer")
			}
			return nil
		}))
	})
}

func TestStartSaysThatItBarsAnExternalRoot(t *testing.T) {
	for kind, want := range map[string]bool{"root": true, "issuer": false} {
		t.Run(kind, func(t *testing.T) {
			sourceTest(t, true, func(t *testing.T, w *world.World) {
				m := startFrom(w, newSource(w, "parent", "company"))
				notes := must(m.servers[0].rotations.StartRotation(m.asAdmin(),
					&chanceryv1.StartRotationRequest{Kind: kind, Reason: "compromised", NewRoot: planner.Generate})).GetNotes()
				if strings.Contains(strings.Join(notes, "\n"), "can never return") != want {
					t.Errorf("the notes are %q", notes)
				}
			})
		})
	}
}

func TestReadmit(t *testing.T) {
	for name, c := range map[string]struct {
		stolen document.AuthorityKind
		bare   bool // the stored rotation has no record of the theft
		early  string
		late   string // empty if the root is readmitted
	}{
		"issuer":         {document.KindIssuer, false, "is valid until", ""},
		"root":           {document.KindRoot, false, "itself", "itself"},
		"before records": {document.KindIssuer, true, "with --issuer FILE", ""},
	} {
		t.Run(name, func(t *testing.T) {
			sourceTest(t, true, func(t *testing.T, w *world.World) {
				source := newSource(w, "parent", "company")
				source.Lifetime = 20 * time.Minute
				m := startFrom(w, source)
				forgetTheft := func(d *document.Document) error {
					state := d.Of(m.servers[0].state.settings.Storage.domain)
					for i := range state.Past {
						state.Past[i].Theft = nil
						state.Past[i].Exposed = nil
					}
					return nil
				}
				stolen := m.svid().Chain[1]
				readmit := controller.Change{What: "readmit", Root: m.activeRoot(), Because: "a test"}
				m.Check(m.rotateAt(0, planner.Request{
					Kind: c.stolen, Reason: document.ReasonCompromised, NewRoot: planner.NewRoot{Name: planner.Generate},
				}))
				m.Within(5*time.Minute, m.inPhase(""))
				if c.bare {
					m.Check(m.on(0, func() error { return m.servers[0].state.authority.Change(t.Context(), forgetTheft) }))
				}
				checkRefusal(t, m.changeAt(0, readmit), c.early)
				checkRefusal(t, m.rotateTo(source.RootFile()), "given up as compromised")

				time.Sleep(time.Until(stolen.NotAfter) + time.Minute)
				if c.bare {
					readmit.Stolen = stolen
				}
				if err := m.changeAt(0, readmit); c.late != "" || err != nil {
					checkRefusal(t, err, cmp.Or(c.late, "no error"))
					return
				}
				m.Check(m.rotateTo(source.RootFile()))
				m.Within(30*time.Minute, m.trustsOnly(readmit.Root), m.inPhase(""))
				checkRefusal(t, m.state().Taints().CheckUntainted(stolen), "given up as compromised")
			})
		})
	}
}

// A parent that has left its root never signs the issuer that a rotation waits for.
func TestANewRootEndsTheWaitForAForcedIssuer(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		source := newSource(w, "parent", "company")
		source.FollowRoots = true
		m := startFrom(w, source)
		next := source.Renewed(pkitest.New(t, "root", nil))
		m.supply(next)
		m.Check(m.rotateAt(1, rotationOf(document.KindIssuer)))
		m.Within(30*time.Minute, m.trustsOnly(pki.ID(next.Root.Cert)), m.inPhase(""))
	})
}

func TestAStolenRootKeyDoesNotReturnWithAnotherIdentifier(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		root := pkitest.New(t, "root", nil, func(s *pkitest.Spec) { s.SubjectKeyId = []byte("arbitrary") })
		m := startFrom(w, issuerUnder(w, root, "middle"))
		m.Check(m.rotateAt(0, planner.Request{
			Kind: document.KindRoot, Reason: document.ReasonCompromised, NewRoot: planner.NewRoot{Name: planner.Generate},
		}))
		m.Within(5*time.Minute, m.inPhase(""))
		checkRefusal(t, m.state().Taints().CheckUntainted(pkitest.New(t, "root", nil, pkitest.Renews(root)).Cert), "compromised")
	})
}
