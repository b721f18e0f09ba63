package server

import (
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/controller"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust"
)

// These tests run a parent CA and downstream servers that follow it, each with an agent, on simulated time.

// inHierarchy runs a test with a parent and the clusters east and west. A long one runs only in the full suite.
func inHierarchy(t *testing.T, long bool, test func(t *testing.T, parent, east, west *simulatedCA)) {
	if long {
		onlyInFullSuite(t)
	}
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent := startParent(w, 1, "east", "west", "north")
		test(t, parent, parent.join("east", 1), parent.join("west", 1))
	})
}

func migrationTo(domain string, share int) planner.Request {
	return planner.Request{
		Reason: document.ReasonRequested, Migrate: &phases.Target{Domain: must(trust.ParseDomain(domain)), Share: share},
	}
}

var urgently = planner.Request{Reason: document.ReasonNow}

// inDomain returns a condition: the agents' SVIDs are in a trust domain.
func inDomain(domain string, sites ...*simulatedCA) func() error {
	return func() error {
		for _, s := range sites {
			if id := s.svid().ID(); id.Host != domain {
				return fmt.Errorf("the agent of %s is %s; gates %q", s.Name, id, s.waiting())
			}
		}
		return nil
	}
}

// checkNoOverrides fails if the last rotation of a site passed a gate without evidence.
func checkNoOverrides(t *testing.T, sites ...*simulatedCA) {
	t.Helper()
	for _, s := range sites {
		if past := s.state().Past[0]; past.Outcome != document.OutcomeDone || len(past.Overrides) > 0 {
			t.Errorf("the rotation of %s finished as %+v", s.Name, past)
		}
	}
}

func TestOneCommandRotatesTheRootOfEveryCluster(t *testing.T) {
	inHierarchy(t, false, func(t *testing.T, parent, east, west *simulatedCA) {
		all := []*simulatedCA{parent, east, west}
		old := parent.activeRoot()
		enforceCRLs(all...)
		defer parent.Always(allAccept(all...))()
		if err := east.rotateAt(0, planner.Request{
			Kind: document.KindRoot, Reason: document.ReasonNow, NewRoot: planner.NewRoot{Name: planner.Generate},
		}); err == nil || !strings.Contains(err.Error(), "run the command there") {
			t.Errorf("a root rotation in a cluster: %v", err)
		}
		parent.rotate(urgently)
		parent.Within(time.Minute, distrust(old, all...), settled(all...))
		checkNoOverrides(t, all...)
	})
}

func TestTheParentsGateNamesTheClusterAndThePod(t *testing.T) {
	inHierarchy(t, true, func(t *testing.T, parent, east, west *simulatedCA) {
		all := []*simulatedCA{parent, east, west}
		old := parent.activeRoot()
		defer parent.Always(allAccept(all...))()
		must(west.issueTo("batch"))
		parent.rotate(planner.Request{Reason: document.ReasonRequested})
		parent.Within(30*time.Second, parent.waitsFor("issuers: cluster west", "batch"))
		east.Within(30*time.Second, east.waitsFor("parent: the parent has not activated"))
		parent.Throughout(time.Now().Add(3*time.Minute), parent.inPhase(document.PhaseDistribute),
			east.inPhase(document.PhaseDistribute))
		parent.Within(3*hierarchyTTL, distrust(old, all...), settled(all...))
		checkNoOverrides(t, all...)
	})
}

func TestOneCommandMigratesEveryCluster(t *testing.T) {
	inHierarchy(t, true, func(t *testing.T, parent, east, west *simulatedCA) {
		all := []*simulatedCA{parent, east, west}
		enforceCRLs(all...)
		defer parent.Always(allAccept(all...))()
		parent.rotate(migrationTo("mesh.example", 0))
		parent.Within(time.Minute, parent.inPhase(document.PhaseIssue), east.inPhase(document.PhaseIssue))
		parent.Throughout(time.Now().Add(hierarchyTTL), inDomain("cluster.local", all...))
		parent.command(controller.Change{What: "issue", Namespaces: []string{"foo"}})
		parent.Within(hierarchyTTL, inDomain("mesh.example", all...), west.inPhase(document.PhaseIssue))
		parent.command(controller.Change{What: "issue", Share: new(phases.All)})
		parent.Within(2*hierarchyTTL, settled(all...))
		checkNoOverrides(t, all...)

		t.Log("configs that name the old trust domain keep working")
		west.roll()
		old := parent.activeRoot()
		parent.rotate(urgently)
		parent.Within(2*hierarchyTTL, distrust(old, all...), settled(all...), inDomain("mesh.example", all...))
	})
}

func TestEveryClusterFollowsAnAbortAndARollback(t *testing.T) {
	inHierarchy(t, true, func(t *testing.T, parent, east, west *simulatedCA) {
		all := []*simulatedCA{parent, east, west}
		old := parent.activeRoot()
		enforceCRLs(all...)
		defer parent.Always(allAccept(all...))()
		for _, c := range []struct {
			q     planner.Request
			phase document.Phase
		}{
			{planner.Request{Reason: document.ReasonRequested}, document.PhaseDistribute},
			{planner.Request{Reason: document.ReasonRequested}, document.PhaseReissue},
			{migrationTo("mesh.example", 99), document.PhaseIssue},
		} {
			parent.rotate(c.q)
			parent.Within(time.Minute, parent.inPhase(c.phase), east.inPhase(c.phase))
			parent.command(controller.Change{What: "pause"})
			time.Sleep(hierarchyTTL) // so the agents renew
			parent.command(controller.Change{What: "rollback"})
			if parent.Within(2*hierarchyTTL, settled(all...)); east.activeRoot() != old {
				t.Fatalf("after a rollback in phase %s, the root is not the old one", c.phase)
			}
		}
	})
}

func TestLeadersAreKilledInEachPhaseOnBothSides(t *testing.T) {
	onlyInFullSuite(t)
	t.Parallel()
	for name, q := range map[string]planner.Request{
		"rotation": {Reason: document.ReasonRequested}, "migration": migrationTo("mesh.example", phases.All),
		"compromise": {Reason: document.ReasonCompromised},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world.World) {
				parent := startParent(w, 2, "east", "west")
				all := []*simulatedCA{parent, parent.join("east", 2), parent.join("west", 2)}
				old := parent.activeRoot()
				enforceCRLs(all...)
				defer parent.Always(allAccept(all...))()
				for _, s := range all {
					s.holdPhases()
				}
				parent.rotate(q)
				killed := map[string][]document.Phase{}
				parent.Within(time.Hour, func() error {
					for _, s := range all {
						if !s.phases.held.Load() {
							continue
						}
						if r := s.state().Rotation; r != nil {
							killed[s.Name] = append(killed[s.Name], r.Phase)
							s.killLeader()
						}
						s.release()
					}
					return errors.Join(distrust(old, all...)(), settled(all...)())
				})
				checkNoOverrides(t, all...)
				want := []document.Phase{"prepare", "distribute", "activate", "reissue", "retire"}
				if q.Migrate != nil {
					want = slices.Insert(want, 2, document.PhaseIssue)
				}
				for _, s := range all {
					if !slices.Equal(killed[s.Name], want) {
						t.Errorf("the leader of %s was killed in %v", s.Name, killed[s.Name])
					}
				}
			})
		})
	}
}

func TestAStolenKeyLeavesConnectedClustersWithinAMinute(t *testing.T) {
	inHierarchy(t, false, func(t *testing.T, parent, east, west *simulatedCA) {
		all := []*simulatedCA{parent, east, west}
		old := parent.activeRoot()
		stolen := must(east.issueTo("thief")) // signed by east's issuer, and never renewed
		north := parent.join("north", 1)
		north.Uplink.Set(world.Hanging)
		time.Sleep(time.Second) // its last report precedes the rotation
		parent.Check(west.svid().Accepts(stolen))
		defer parent.Always(allAccept(all...))()

		parent.rotate(planner.Request{Reason: document.ReasonCompromised, Deadline: 20 * time.Second})
		parent.Within(10*time.Second, parent.waitsFor("issuers: cluster north", "downstream forget north"),
			east.reports("authority.tainted"))
		parent.Within(50*time.Second, distrust(old, all...))
		if west.svid().Accepts(stolen) == nil {
			t.Error("west accepts a certificate of east's stolen issuer")
		}
		parent.Within(time.Minute, settled(all...))
		north.Check(north.podsWork())
		if north.svid().Accepts(must(east.issueTo("new"))) == nil {
			t.Error("north accepts a certificate under a root that it cannot have received")
		}

		t.Log("the cluster that the deadline has passed recovers by itself")
		north.Uplink.Set(world.Working)
		parent.Within(90*time.Second, distrust(old, north), settled(parent, east, west, north),
			allAccept(east, west, north))
		if north.state().Past[0].Reason != document.ReasonCompromised {
			t.Errorf("north caught up by %+v", north.state().Past[0])
		}
	})
}

func TestRetireAtTheParentRemovesAStolenRootEverywhere(t *testing.T) {
	inHierarchy(t, true, func(t *testing.T, parent, east, west *simulatedCA) {
		all := []*simulatedCA{parent, east, west}
		old := parent.activeRoot()
		must(east.issueTo("batch"))
		parent.rotate(planner.Request{Reason: document.ReasonCompromised})
		parent.Within(30*time.Second, parent.waitsFor("cluster east", "batch"))
		parent.command(controller.Change{What: "retire", Because: "test"})
		parent.Within(10*time.Second, distrust(old, all...))
		parent.Within(2*hierarchyTTL, settled(all...))
	})
}

func TestACompromisePreemptsARotationInEveryCluster(t *testing.T) {
	inHierarchy(t, true, func(t *testing.T, parent, east, west *simulatedCA) {
		all := []*simulatedCA{parent, east, west}
		defer parent.Always(allAccept(all...))()
		for i, q := range []planner.Request{
			{Reason: document.ReasonRequested}, migrationTo("a.example", 50), migrationTo("b.example", phases.All),
		} {
			phase := []document.Phase{document.PhaseReissue, document.PhaseIssue, document.PhaseReissue}[i]
			parent.rotate(q)
			parent.Within(time.Minute, east.inPhase(phase), west.inPhase(phase))
			r := parent.state().Rotation
			parent.rotate(planner.Request{Reason: document.ReasonCompromised})
			parent.Within(time.Minute, distrust(r.FromRoot, all...), distrust(r.ToRoot, all...), settled(all...))
		}
		parent.Check(inDomain("b.example", all...)())
	})
}

func TestARevocationReachesEveryClusterWithinTenSeconds(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent := startParent(w, 2, "east", "west")
		east := parent.join("east", 2)
		west := parent.join("west", 1)
		all := []*simulatedCA{parent, east, west}
		defer parent.Always(allAccept(all...))()
		rejected := func(chain []*x509.Certificate) func() error {
			return func() error {
				for _, s := range all {
					if err := s.svid().Accepts(chain); !errors.Is(err, world.ErrRevoked) {
						return fmt.Errorf("%s does not find the certificate revoked: %v", s.Name, err)
					}
				}
				return nil
			}
		}
		const id = "spiffe://cluster.local/ns/foo/sa/bad"
		inEast := must(east.issueTo("bad"))
		inWest := must(west.issueTo("bad"))
		inParent := must(parent.issueTo("bad"))
		began := time.Now()
		if resp := parent.revoke(&chanceryv1.Predicate{SpiffeId: id}); len(resp.GetMissingLogs()) > 0 ||
			resp.GetDownstream() != 2 {
			t.Errorf("the response is %v", resp)
		}
		// The response confirms the clusters' servers. Their agents may get the CRLs a moment later.
		parent.Within(2*time.Second, func() error {
			return errors.Join(rejected(inEast)(), rejected(inWest)(), rejected(inParent)())
		})
		if took := time.Since(began); took >= 10*time.Second {
			t.Errorf("the revocation took %s", took)
		}
		if _, err := west.issueTo("bad"); err == nil {
			t.Error("west issues to the revoked identity")
		}

		t.Log("only the parent restores the identity")
		restore := &chanceryv1.RestoreRequest{SpiffeId: id}
		if _, err := west.servers[0].distributor.Admin.Restore(west.asAdmin(), restore); err == nil {
			t.Error("west has restored it")
		}
		must(parent.servers[0].distributor.Admin.Restore(parent.asAdmin(), restore))
		time.Sleep(3 * time.Second)
		again := must(west.issueTo("bad"))
		parent.Check(errors.Join(east.svid().Accepts(again), rejected(inWest)()))

		t.Log("a cluster's own revocation reaches the others")
		west.revoke(&chanceryv1.Predicate{Serial: hex.EncodeToString(again[0].SerialNumber.Bytes())})
		parent.Within(8*time.Second, rejected(again))

		t.Log("a silent cluster is named, and lifts nothing")
		west.Uplink.Set(world.Hanging)
		resp := parent.revoke(&chanceryv1.Predicate{SpiffeId: id + "2"})
		parent.Check(errors.Join(someLine(resp.GetMissingLogs(), "cluster west has not confirmed"), rejected(again)()))
	})
}

func TestAClusterIssuesWithoutItsParentAndCatchesUp(t *testing.T) {
	onlyInFullSuite(t)
	t.Parallel()
	for name, expire := range map[string]bool{"before its issuer expires": false, "afterwards": true} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world.World) {
				parent := startParent(w, 1, "east", "west")
				parent.issuerTTL = time.Hour
				east := parent.join("east", 1)
				west := parent.join("west", 1)
				west.Uplink.Set(world.Hanging)
				end := west.issuerExpiry()
				defer parent.Always(allAccept(parent, east))()
				for _, q := range []planner.Request{urgently, migrationTo("mesh.example", phases.All), urgently} {
					parent.rotate(q)
					parent.Within(2*hierarchyTTL, func() error { // pass west, and only west, in each phase
						if lines := parent.waiting(); len(lines) == 1 && strings.Contains(lines[0], "cluster west") {
							parent.command(controller.Change{What: "override", Gate: phases.GateIssuers, Because: "test"})
						}
						return settled(parent, east)()
					})
				}
				west.roll()
				west.Within(11*time.Minute, west.reports("parent.unfollowed"), parent.reports("downstream.silent", "west"))
				west.Throughout(end.Add(-6*time.Minute), west.ready, west.podsWork)
				if expire {
					west.Throughout(end.Add(-time.Minute), west.ready, west.issues)
					time.Sleep(time.Until(end) + 5*time.Minute)
					west.Check(west.unready())
				} else {
					defer west.Always(allAccept(west))()
				}
				west.Uplink.Set(world.Working)
				parent.Within(2*hierarchyTTL, settled(parent, east, west), inDomain("mesh.example", west), west.isCurrent)
			})
		})
	}
}

func TestARenewedIssuerWaitsUntilEveryClusterHasItsCRL(t *testing.T) {
	onlyInFullSuite(t)
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent := startParent(w, 1, "east", "west")
		west := parent.join("west", 1)
		parent.issuerTTL = time.Hour
		east := parent.join("east", 1)
		enforceCRLs(parent, east, west)
		defer parent.Always(allAccept(parent, east, west))()
		west.Uplink.Set(world.Hanging)
		first := east.activeIssuer()
		parents := parent.activeIssuer()
		parent.Check(parent.rotateAt(0, rotationOf(document.KindIssuer)))
		time.Sleep(40 * time.Minute)
		if east.activeIssuer() != first || east.document().Prepared(east.domain()) == nil ||
			parent.activeIssuer() != parents {
			t.Fatal("a new issuer signs, or east has none")
		}
		west.Uplink.Set(world.Working)
		parent.Within(2*time.Minute, func() error {
			if east.activeIssuer() == first || parent.activeIssuer() == parents {
				return fmt.Errorf("a new issuer does not sign yet; gates %q", parent.waiting())
			}
			return nil
		})
		time.Sleep(hierarchyTTL)
	})
}

func TestAForgottenClusterHoldsNothing(t *testing.T) {
	inHierarchy(t, true, func(t *testing.T, parent, east, west *simulatedCA) {
		old := parent.activeRoot()
		service := parent.servers[0].downstream
		must(west.issueTo("batch"))
		parent.rotate(urgently)
		parent.Within(30*time.Second, parent.waitsFor("cluster west"))
		if _, err := service.Commands.Forget(t.Context(), "test", "south"); err == nil {
			t.Error("an unknown cluster was forgotten")
		}
		must(service.Commands.Forget(t.Context(), "test", "west"))
		parent.Within(time.Minute, distrust(old, parent, east), settled(parent, east))
		west.Within(2*time.Minute, west.reports("parent.unfollowed", "downstream allow west"), west.podsWork)
		must(service.Commands.Allow(t.Context(), "test", "west"))
		parent.Within(2*hierarchyTTL, settled(parent, east, west), west.isCurrent)
	})
}

func TestAClusterJoinsDuringARotation(t *testing.T) {
	onlyInFullSuite(t)
	t.Parallel()
	for _, phase := range []document.Phase{document.PhaseDistribute, document.PhaseReissue, ""} {
		for name, q := range map[string]planner.Request{
			"rotation": {Reason: document.ReasonRequested}, "migration": migrationTo("mesh.example", phases.All),
		} {
			t.Run(name+"/"+string(phase), func(t *testing.T) {
				inWorld(t, func(t *testing.T, w *world.World) {
					parent := startParent(w, 1, "east", "west")
					// with the old root
					east := parent.join("east", 1)
					west := parent.newDownstream("west", 1)
					parent.rotate(q)
					if parent.Within(2*hierarchyTTL, parent.inPhase(phase)); phase != "" {
						parent.command(controller.Change{What: "pause"})
					}
					west.run()
					parent.Within(10*time.Second, allAccept(parent, east, west))
					defer parent.Always(allAccept(parent, east, west))()
					if phase != "" {
						parent.command(controller.Change{What: "resume"})
					}
					parent.Within(3*hierarchyTTL, settled(parent, east, west))
				})
			})
		}
	}
}

func TestACAWithItsOwnRootJoinsAParent(t *testing.T) {
	onlyInFullSuite(t)
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent := startParent(w, 1, "east")
		east := newCluster(w, "east", 2)
		east.create()
		east.run()
		defer east.Always(allAccept(east))()
		east.follow(parent, parent.pin())
		east.roll()
		parent.Within(2*hierarchyTTL, settled(parent, east))
	})
}

func TestADownstreamServerFollowsOnlyWithThePinInItsConfig(t *testing.T) {
	onlyInFullSuite(t)
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent := startParent(w, 1, "east")
		east := parent.newDownstream("east", 2)
		old := parent.activeRoot()
		pin := parent.pin()
		east.follow(parent, "")
		east.run()
		defer parent.Always(allAccept(parent, east))()

		t.Log("without the pin in its config, it follows nothing, although it has the pin file")
		parent.rotate(urgently)
		time.Sleep(time.Minute)
		parent.Check(parent.waitsFor("issuers", "which it pins")())
		if s := east.state(); s.Parent != nil || s.Rotation != nil {
			t.Fatalf("east follows: %+v", s)
		}

		t.Log("with the pin, it joins the rotation")
		east.follow(parent, pin)
		east.roll()
		parent.Within(2*hierarchyTTL, distrust(old, parent, east), settled(parent, east))
		checkNoOverrides(t, parent, east)
	})
}

func TestAClusterPinsANewBundleKeyAfterItsTheft(t *testing.T) {
	onlyInFullSuite(t)
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		robbed := startParent(w, 1, "east")
		east := robbed.join("east", 2)
		robbed.rotate(migrationTo("thief.example", phases.All)) // to a root of the thief's, at a high version
		robbed.Within(2*hierarchyTTL, settled(robbed, east))
		forged := east.activeRoot()

		parent := newCluster(w, "parent-2nd", 1)
		parent.runAsParent("east")
		east.follow(parent, robbed.pin())
		east.roll()
		east.Within(2*time.Minute, east.reports("parent.unfollowed", "pinned key"))
		east.follow(parent, parent.pin())
		east.Config["parent"] = strings.Replace(east.Config["parent"], "bundleKey:", "stolenBundleKey: '"+robbed.pin()+"', bundleKey:", 1)
		defer east.Always(allAccept(east))()
		east.roll()
		parent.Within(2*time.Minute, distrust(forged, east), settled(parent, east), east.isCurrent)

		t.Log("the stolen key is refused from then on")
		east.follow(robbed, robbed.pin())
		east.roll()
		east.Within(2*time.Minute, east.reports("parent.unfollowed", "was replaced"))
		east.Check(settled(parent, east)())
	})
}

func TestTheValuesOfAnotherParentCanBeUndone(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		production := startParent(w, 1, "east")
		east := production.join("east", 1)
		staging := newCluster(w, "staging", 1)
		staging.runAsParent("east")
		defer east.Always(allAccept(east))()
		east.follow(staging, staging.pin())
		east.roll()
		east.Within(time.Minute, east.reports("parent.unfollowed", "`siblings: []`"))
		east.Check(settled(production, east)())
		east.configure("siblings: []")
		for _, parent := range []*simulatedCA{staging, production} {
			east.follow(parent, parent.pin())
			east.roll()
			parent.Within(4*hierarchyTTL, settled(parent, east), east.isCurrent, allAccept(parent, east))
		}
		if tainted := east.state().Taints().Ever(); len(tainted) > 0 {
			t.Errorf("tainted: %v", tainted)
		}
	})
}

func TestAParentOfAHundredClusters(t *testing.T) {
	onlyInFullSuite(t)
	inWorld(t, func(t *testing.T, w *world.World) {
		var names []string
		for i := range 100 {
			names = append(names, fmt.Sprint("c", i))
		}
		parent := startParent(w, 1, names...)
		all := []*simulatedCA{parent}
		old := parent.activeRoot()
		for _, name := range names {
			all = append(all, parent.newDownstream(name, 1))
			all[len(all)-1].startReplica(0)
		}
		first := all[1]
		last := all[100]
		for _, s := range []*simulatedCA{first, last} {
			s.runPod()
		}
		for _, s := range all[1:] {
			s.Within(time.Minute, s.isCurrent)
		}
		enforceCRLs(parent, first, last)
		defer parent.Always(allAccept(parent, first, last))()
		parent.rotate(planner.Request{Reason: document.ReasonCompromised})
		parent.Within(time.Minute, parent.inPhase(""), distrust(old, parent, first, last))
		for _, s := range all {
			if s.state().Authorities.Get(document.KindRoot, old) != nil {
				t.Errorf("%s still has the stolen root", s.Name)
			}
		}
		used, _ := parent.servers[0].state.authority.Size()
		t.Logf("the parent's document has %d bytes, in version %d", used, parent.document().Version)
	})
}

func TestTheStreamOfADownstreamServerEndsWithItsAccess(t *testing.T) {
	inHierarchy(t, false, func(t *testing.T, parent, _, _ *simulatedCA) {
		service := parent.servers[0].downstream
		connected := func(want ...string) func() error {
			return func() error {
				var got []string
				for _, c := range service.Clusters.List() {
					if c.GetConnected() {
						got = append(got, c.GetName())
					}
				}
				if !slices.Equal(got, want) {
					return fmt.Errorf("%q are connected; want %q", got, want)
				}
				return nil
			}
		}
		parent.Check(connected("east", "west")())
		must(parent.servers[0].distributor.Admin.Revoke(parent.asAdmin(), &chanceryv1.RevokeRequest{
			Predicate: &chanceryv1.Predicate{SpiffeId: "spiffe://cluster.local/ns/chancery/sa/server"},
		}))
		parent.Within(5*time.Second, connected())
		parent.Throughout(time.Now().Add(10*time.Second), connected())
	})
}
