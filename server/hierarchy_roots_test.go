package server

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/controller"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// These tests put a fleet under external roots. The parent's issuer is then the intermediate of its clusters.

// fleetSources are the sources under which a CA can have clusters.
var fleetSources = slices.DeleteFunc(slices.Clone(world.SourceKinds), func(kind string) bool {
	return kind == "parent-chancery"
})

func withPathLen(n int) func(*pkitest.Spec) {
	return func(s *pkitest.Spec) {
		s.MaxPathLen = n
		s.MaxPathLenZero = n == 0
	}
}

// startParentFrom starts a CA that has no clusters yet.
func startParentFrom(w *world.World, from *world.Source) *simulatedCA {
	s := newCluster(w, "parent", 1)
	s.configure("siblings: []")
	s.createFrom(from)
	if from.Kind == "offline" {
		s.importOffline()
	}
	s.run()
	return s
}

// addCluster adds a cluster with a join token, and waits until its pod works.
func (s *simulatedCA) addCluster(name string) *simulatedCA {
	s.T.Helper()
	d := s.install(name, 1, s.add(name, false))
	d.run()
	d.Within(time.Minute, d.isCurrent)
	return d
}

// importIntermediate has an offline root sign the pending request, with a path length of the admin's choice.
func (s *simulatedCA) importIntermediate(from *world.Source, pathLen int) error {
	ctx := s.T.Context()
	a := s.servers[0].state.authority
	from.MinPathLen = pathLen
	from.MaxPathLen = pathLen
	return a.Importer.Import(ctx, "test", must(from.Sign(ctx, must(a.Requests.ForAdmin(ctx, "test", "", false)))))
}

// useSource adds a source to the config, and returns the request for a rotation to its root.
func (s *simulatedCA) useSource(to *world.Source) planner.Request {
	s.Source, s.Previous = to, s.Source
	s.supply(to)
	s.roll()
	q := rotationOf(document.KindRoot)
	q.NewRoot.Name = planner.Generate
	if to.Root != nil {
		q.NewRoot = planner.NewRoot{Certificate: to.Root.Cert}
	}
	return q
}

// underIntermediate holds if a cluster's pod has a certificate below the parent's active issuer.
func (s *simulatedCA) underIntermediate() error {
	chain := s.svid().Chain
	if want := s.parent.activeIssuer(); len(chain) < 2 || fmt.Sprintf("%x", chain[1].AuthorityKeyId) != want {
		return fmt.Errorf("the pod of %s is not below issuer %s; findings %q", s.Name, want, s.allFindings())
	}
	return nil
}

func noFindings(clusters ...*simulatedCA) func() error {
	return func() error {
		for _, s := range clusters {
			if all := s.findings(0, "parent.", "downstream.", "crl."); len(all) > 0 {
				return fmt.Errorf("%s reports %q", s.Name, all)
			}
		}
		return nil
	}
}

// TestAFleetMovesBetweenAnyTwoSources keeps CRLs in force, so that a workload rejects each issuer whose CRL it lacks.
func TestAFleetMovesBetweenAnyTwoSources(t *testing.T) {
	t.Parallel()
	quick := []string{"sealed/parent/undo", "root-in-files/offline/migration", "parent-files/files/compromise"}
	for i, from := range fleetSources {
		for j, to := range fleetSources {
			for k, reason := range []string{"undo", "migration", "compromise"} {
				name := from + "/" + to + "/" + reason
				isQuick := slices.Contains(quick, name)
				if !isQuick && (i+j)%3 != k { // each pair with one reason
					continue
				}
				t.Run(name, func(t *testing.T) {
					sourceTest(t, isQuick && !testing.Short(), func(t *testing.T, w *world.World) {
						moveFleet(w, w.NewSource(from, "old"), w.NewSource(to, "new"), reason)
					})
				})
			}
		}
	}
}

func moveFleet(w *world.World, from, to *world.Source, reason string) {
	from.MinPathLen = 1
	parent := startParentFrom(w, from)
	east := parent.addCluster("east")
	enforceCRLs(parent, east)
	defer parent.Always(allAccept(parent, east))()
	old := parent.activeRoot()
	if from.Plugged() && to.Plugged() { // new files in the same directory start a rotation by themselves
		parent.Source = to
		reason = "files"
		parent.supply(to)
	} else {
		q := parent.useSource(to)
		if reason == "migration" {
			q.Migrate = migrationTo("mesh.example", phases.All).Migrate
		} else if reason == "compromise" {
			q.Reason = document.ReasonCompromised
		}
		parent.rotate(q)
	}
	if to.Kind == "offline" {
		time.Sleep(2 * time.Minute)
		if all := east.findings(0, "parent."); len(all) > 0 {
			w.T.Errorf("while the parent waits for its intermediate, east reports %q", all)
		}
		parent.Check(parent.importIntermediate(to, 1))
	}
	parent.Within(5*hierarchyTTL, distrust(old, parent, east), settled(parent, east))
	if reason == "undo" {
		left := parent.activeRoot()
		parent.command(controller.Change{What: "undo"})
		parent.Within(5*hierarchyTTL, distrust(left, parent, east), settled(parent, east))
		if parent.activeRoot() != old {
			w.T.Errorf("the undo has led to root %s; want %s", parent.activeRoot(), old)
		}
	}
	parent.revoke(&chanceryv1.Predicate{Serial: "0badc0df"})
	parent.Within(2*time.Minute, east.isCurrent, noFindings(parent, east))
}

func TestARevocationCrossesClustersBelowAnIntermediate(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		parent := startParentFrom(w, w.NewSource("parent", "company")) // its first issuer has path length 0
		east := parent.addCluster("east")
		west := parent.addCluster("west")
		parent.Within(time.Minute, allAccept(parent, east, west), east.underIntermediate, noFindings(parent, east, west))
		leaf := must(east.issueTo("batch"))[0]
		resp := parent.revoke(&chanceryv1.Predicate{SpiffeId: leaf.URIs[0].String()})
		lists := func(crl *x509.RevocationList) bool {
			return slices.ContainsFunc(crl.RevokedCertificateEntries, func(e x509.RevocationListEntry) bool {
				return e.SerialNumber.Cmp(leaf.SerialNumber) == 0
			})
		}
		for _, s := range []*simulatedCA{parent, west} {
			s.Within(10*time.Second, func() error {
				if !slices.ContainsFunc(s.svid().CRLs, lists) {
					return fmt.Errorf("the pod of %s accepts the revoked certificate: %v", s.Name, resp)
				}
				return nil
			})
		}
		parent.Check(allAccept(parent, east, west)())
	})
}

// The intermediate lasts less long than the clusters' issuers may, so that each of those ends with it.
func TestClustersFollowTheRenewalsOfTheIntermediate(t *testing.T) {
	sourceTest(t, !testing.Short(), func(t *testing.T, w *world.World) {
		company := w.NewSource("parent", "company")
		company.Lifetime = 30 * time.Minute
		parent := startParentFrom(w, company)
		east := parent.addCluster("east")
		enforceCRLs(parent, east)
		defer parent.Always(allAccept(parent, east))()
		defer parent.Always(func() error { return east.servers[0].state.parent.Err() })()
		for range 2 {
			was := parent.activeIssuer()
			parent.Within(company.Lifetime*6/10, func() error {
				if parent.activeIssuer() == was {
					return errors.New("the intermediate has not been renewed")
				}
				return nil
			})
			east.Within(time.Minute+hierarchyTTL, east.underIntermediate)
		}
		parent.Within(time.Minute, noFindings(parent, east))
	})
}

func TestPluggedFilesMustKeepRoomForClusters(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		root := pkitest.New(t, "root", nil)
		parent := startParentFrom(w, issuerUnder(w, root, "first", withPathLen(1)))
		east := parent.addCluster("east")
		defer parent.Always(allAccept(parent, east))()
		first := parent.activeIssuer()
		parent.supply(issuerUnder(w, root, "narrow", withPathLen(0)))
		parent.Within(time.Minute, func() error {
			return someLine(parent.findings(0, "downstream.intermediate"), "holds back", "CN=narrow", "path length 1")
		})
		if time.Sleep(time.Minute); parent.activeIssuer() != first {
			t.Error("an issuer that cannot sign for the clusters is active")
		}
		next := issuerUnder(w, root, "second", withPathLen(1))
		parent.supply(next)
		parent.Within(time.Minute+hierarchyTTL, noFindings(parent, east), func() error {
			if parent.activeIssuer() != pki.ID(next.Signer.Cert) {
				return errors.New("the second intermediate is not active")
			}
			return east.underIntermediate()
		})
	})
}

// narrowSources have no room for clusters. want is part of each refusal.
var narrowSources = []struct {
	name, want string
	make       func(*world.World) *world.Source
}{
	{"files", `"CN=narrow,O=Test" has path length 0: ask for one with path length 1`, func(w *world.World) *world.Source {
		return issuerUnder(w, pkitest.New(w.T, "root", nil), "narrow", withPathLen(0))
	}},
	{"root", `"CN=root,O=Test" has path length 1: ask for one with path length 2`, func(w *world.World) *world.Source {
		s := w.NewSource("offline", "narrow")
		s.Root = pkitest.New(w.T, "root", nil, withPathLen(1))
		s.Signer = s.Root
		return s
	}},
	{"middle", `"CN=middle,O=Test" has path length 1: ask for one with path length 2`, func(w *world.World) *world.Source {
		s := w.NewSource("parent-files", "narrow")
		s.Signer = pkitest.New(w.T, "middle", s.Root, withPathLen(1))
		return s
	}},
	{"profile", "has path length 0: ask for one with path length 1", func(w *world.World) *world.Source {
		s := w.NewSource("parent-without-root", "narrow")
		s.MaxPathLen = 0
		return s
	}},
	{"chancery", "`chancery downstream add NAME --server HOST:PORT` at that parent", func(w *world.World) *world.Source {
		return newSource(w, "parent-chancery", "above")
	}},
}

func TestASourceWithoutRoomIsRefusedFirst(t *testing.T) {
	t.Parallel()
	for _, c := range narrowSources {
		t.Run(c.name+"/add", func(t *testing.T) {
			sourceTest(t, true, func(t *testing.T, w *world.World) {
				parent := startParentFrom(w, c.make(w))
				_, err := parent.tryAdd("east", false)
				checkRefusal(t, err, c.want)
			})
		})
		t.Run(c.name+"/rotate", func(t *testing.T) {
			sourceTest(t, true, func(t *testing.T, w *world.World) {
				parent := startParentFrom(w, w.NewSource("sealed", "own"))
				parent.add("east", false)
				q := parent.useSource(c.make(w))
				time.Sleep(10 * time.Second)
				_, err := parent.servers[0].rotation.Planner.Plan(q)
				checkRefusal(t, err, c.want)
				checkRefusal(t, parent.rotateAt(0, q), c.want)
				must(parent.servers[0].downstream.Commands.Forget(t.Context(), "test", "east"))
				parent.rotate(q)
				_, err = parent.servers[0].downstream.Commands.Allow(t.Context(), "test", "east")
				checkRefusal(t, err, c.want)
			})
		})
	}
}

func TestAnOfflineRootSignsTheIntermediateThatWasAskedFor(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		company := w.NewSource("offline", "company")
		parent := startParentFrom(w, company)
		_, err := parent.tryAdd("east", false)
		checkRefusal(t, err, "path length 1 or more. Have the request of `chancery authority csr` signed so")
		parent.Check(parent.importIntermediate(company, 1))
		east := parent.addCluster("east")
		checkRefusal(t, parent.importIntermediate(company, 0), "could not sign the issuers of the downstream clusters")
		parent.Within(time.Minute, allAccept(parent, east), noFindings(parent, east))
	})
}

// The test follows the advice of the refusal.
func TestAFleetMovesToAParentChancery(t *testing.T) {
	sourceTest(t, !testing.Short(), func(t *testing.T, w *world.World) {
		parent := startParent(w, 1)
		east := parent.addCluster("east")
		above := newCluster(w, "above", 1)
		above.runAsParent()
		defer east.Always(allAccept(east))()
		east.configure("siblings: []")
		east.followAdded(above, above.add("east", false))
		east.roll()
		east.Within(3*hierarchyTTL, east.isCurrent, settled(above, east))
		must(parent.servers[0].downstream.Commands.Forget(t.Context(), "test", "east"))
		parent.followAdded(above, above.add("parent", false))
		parent.roll()
		parent.Within(3*hierarchyTTL, settled(above, parent, east))
		_, err := parent.tryAdd("west", false)
		checkRefusal(t, err, "`chancery downstream add NAME --server HOST:PORT` at that parent")
	})
}

func TestAFleetReturnsToAReadmittedRoot(t *testing.T) {
	sourceTest(t, false, func(t *testing.T, w *world.World) {
		company := w.NewSource("parent", "company")
		company.Lifetime = 30 * time.Minute
		parent := startParentFrom(w, company)
		east := parent.addCluster("east")
		root := parent.activeRoot()
		defer parent.Always(allAccept(parent, east))()
		expiry := east.issuerExpiry()
		parent.Check(parent.rotateAt(0, planner.Request{
			Kind: document.KindIssuer, Reason: document.ReasonCompromised, NewRoot: planner.NewRoot{Name: planner.Generate},
		}))
		parent.Within(2*hierarchyTTL, distrust(root, parent, east), settled(parent, east))
		readmit := controller.Change{What: "readmit", Root: root, Because: "the stolen issuer has expired"}
		checkRefusal(t, parent.changeAt(0, readmit), "is valid until")
		time.Sleep(time.Until(expiry) + 3*time.Minute)
		parent.command(readmit)
		q := rotationOf(document.KindRoot)
		generated := parent.activeRoot()
		q.NewRoot.Certificate = company.Root.Cert
		parent.rotate(q)
		parent.Within(4*hierarchyTTL, distrust(generated, parent, east), settled(parent, east), east.underIntermediate)
	})
}

func TestAnUndoNeedsRoomForTheClustersAddedSince(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		parent := startParentFrom(w, w.NewSource("offline", "company"))
		old := parent.activeRoot()
		parent.rotate(planner.Request{Reason: document.ReasonNow, NewRoot: planner.NewRoot{Name: planner.Generate}})
		parent.Within(3*hierarchyTTL, distrust(old, parent), settled(parent))
		parent.add("east", false)
		checkRefusal(t, parent.changeAt(0, controller.Change{What: "undo"}), "ask for one with path length 1")
	})
}

// The files arrive after the start, which could therefore judge only the root.
func TestARotationWaitsForAnIntermediateWithRoom(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		parent := startParentFrom(w, issuerUnder(w, pkitest.New(t, "old", nil), "first"))
		east := parent.addCluster("east")
		old := parent.activeRoot()
		root := pkitest.New(t, "new", nil)
		defer parent.Always(allAccept(parent, east))()
		parent.rotate(planner.Request{Reason: document.ReasonNow, NewRoot: planner.NewRoot{Certificate: root.Cert}})
		parent.supply(issuerUnder(w, root, "narrow", withPathLen(0)))
		parent.Within(time.Minute, func() error {
			return someLine(parent.waiting(), "the new intermediate", "CN=narrow", "path length 1")
		})
		parent.supply(issuerUnder(w, root, "second", withPathLen(1)))
		parent.Within(3*hierarchyTTL, distrust(old, parent, east), settled(parent, east), east.underIntermediate)
	})
}

func TestClustersTakeOverARenewedRoot(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		company := w.NewSource("files", "company")
		parent := startParentFrom(w, company)
		east := parent.addCluster("east")
		defer parent.Always(allAccept(parent, east))()
		time.Sleep(time.Minute)
		company.Root = pkitest.New(t, "root", nil, pkitest.Renews(company.Root), func(s *pkitest.Spec) {
			s.SubjectKeyId = company.Root.Cert.SubjectKeyId
		})
		parent.supply(company)
		east.Within(time.Minute, func() error {
			if !slices.ContainsFunc(east.svid().OwnRoots(), company.Root.Cert.Equal) {
				return errors.New("the pod of east has the root's earlier certificate")
			}
			return nil
		})
	})
}
