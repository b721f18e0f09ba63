package server

import (
	"crypto/x509"
	"errors"
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/controller"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// These tests cover a cluster's life in a fleet, from joining it to the removal of its record.

func TestAClusterIsAddedInEachPhaseOfAMigration(t *testing.T) {
	t.Parallel()
	for _, phase := range []document.Phase{document.PhaseDistribute, document.PhaseIssue, document.PhaseReissue} {
		t.Run(string(phase), func(t *testing.T) {
			if phase != document.PhaseIssue {
				onlyInFullSuite(t)
			}
			inWorld(t, func(t *testing.T, w *world.World) {
				parent := startParent(w, 1)
				east := parent.admit("east")
				share := phases.All
				if phase == document.PhaseIssue {
					share = 99
				}
				parent.rotate(migrationTo("mesh.example", share))
				parent.Within(2*hierarchyTTL, parent.inPhase(phase))
				parent.command(controller.Change{What: "pause"})

				added := parent.add("west", false)
				west := newCluster(w, "west", 1)
				west.Domain = added.GetTrustDomain()
				west.followAdded(parent, added)
				west.create(must(x509.ParseCertificate(added.GetRoot())))
				west.run()
				parent.Within(10*time.Second, allAccept(parent, east, west))
				defer parent.Always(allAccept(parent, east, west))()
				parent.command(controller.Change{What: "resume"})
				if share != phases.All {
					parent.command(controller.Change{What: "issue", Share: new(phases.All)})
				}
				parent.Within(4*hierarchyTTL, settled(parent, east, west), inDomain("mesh.example", parent, east, west))
				checkNoOverrides(t, parent, east)
			})
		})
	}
}

func (s *simulatedCA) setLifetime(cluster string, d time.Duration) {
	s.T.Helper()
	_, err := s.servers[0].downstream.Commands.Set(s.T.Context(), "test",
		&adminv1.SetDownstreamRequest{Name: cluster, IssuerLifetime: durationpb.New(d)})
	s.Check(err)
}

// issuerLasts holds if the active issuer was signed for a lifetime.
func (s *simulatedCA) issuerLasts(want time.Duration) func() error {
	return func() error {
		issuer := must(s.document().Active(s.domain(), document.KindIssuer))
		if got := must(issuer.X509()).NotAfter.Sub(issuer.Created); (got - want).Abs() > 5*time.Second {
			return fmt.Errorf("the issuer of %s lasts %s, not %s; findings %q", s.Name, got, want, s.allFindings())
		}
		return nil
	}
}

func TestTheParentChangesAClustersIssuerLifetime(t *testing.T) {
	onlyInFullSuite(t)
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent := startParent(w, 1)
		added := parent.add("east", false)
		east := newCluster(w, "east", 1)
		east.issuerTTL = 10 * time.Minute
		east.followAdded(parent, added)
		east.create(must(x509.ParseCertificate(added.GetRoot())))
		east.run()
		east.Within(time.Minute, east.isCurrent, east.issuerLasts(10*time.Minute), allAccept(parent, east))
		defer parent.Always(allAccept(parent, east))()
		defer parent.Always(east.lacksFinding("parent."))()

		t.Log("a longer one overrules the cluster's config")
		parent.setLifetime("east", 20*time.Minute)
		east.Within(6*time.Minute, east.issuerLasts(20*time.Minute))

		t.Log("a shorter one need not outlive the active issuer, nor the SVIDs under a new root")
		parent.setLifetime("east", 3*time.Minute)
		east.Within(11*time.Minute, east.issuerLasts(3*time.Minute))
		parent.rotate(urgently)
		parent.Within(2*hierarchyTTL, settled(parent, east), east.issuerLasts(3*time.Minute))

		again := must(parent.servers[0].downstream.Commands.Add(t.Context(), "test", &adminv1.AddDownstreamRequest{
			Name: "east", Replace: true, KeepIssuerLifetime: true, TokenLifetime: durationpb.New(day),
			IssuerLifetime: durationpb.New(day),
		}))
		if got := again.GetIssuerLifetime().AsDuration(); got != 3*time.Minute {
			t.Errorf("a new token changes the lifetime to %s", got)
		}
	})
}

func TestANewJoinTokenKeepsTheLifetimeOfTheFirst(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world.World) {
		parent := startParent(w, 1)
		for _, c := range []struct {
			asked, want time.Duration
			isDefault   bool
		}{{day, day, true}, {time.Hour, time.Hour, false}, {day, time.Hour, true}} {
			added := must(parent.servers[0].downstream.Commands.Add(t.Context(), "test", &adminv1.AddDownstreamRequest{
				Name: "east", Replace: true, KeepIssuerLifetime: c.isDefault, TokenLifetime: durationpb.New(day),
				IssuerLifetime: durationpb.New(c.asked),
			}))
			if got := added.GetIssuerLifetime().AsDuration(); got != c.want {
				t.Errorf("%+v: got %s", c, got)
			}
		}
	})
}

func TestAForgottenClustersRecordGoesButItsKeyStaysRefused(t *testing.T) {
	onlyInFullSuite(t)
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent := startParent(w, 1)
		added := parent.add("east", false)
		parent.setLifetime("east", 10*time.Minute)
		east := parent.install("east", 1, added)
		east.run()
		east.Within(time.Minute, east.isCurrent)
		key := parent.state().Downstream[0].Join.Pin
		must(parent.servers[0].downstream.Commands.Forget(t.Context(), "test", "east"))
		east.stopPods()
		east.stopReplicas()
		gone := func() error {
			if len(parent.state().Downstream) > 0 {
				return errors.New("the record is still there")
			}
			return nil
		}
		if time.Sleep(65 * time.Minute); gone() == nil {
			t.Fatal("the record went less than an hour after the issuer's expiry")
		}
		parent.Within(10*time.Minute, gone)

		east.followAdded(parent, parent.add("east", false))
		east.startReplicas()
		east.Within(time.Minute, east.isCurrent)
		if parent.state().Downstream[0].Join.Pin == key {
			t.Error("the cluster has joined with the key that a copy of it would have")
		}
	})
}

// joinFromFiles gives a running CA the values of a parent. Its plugged-in files become the previous source.
func (s *simulatedCA) joinFromFiles(parent *simulatedCA) {
	s.Previous = s.Source
	s.Source = nil
	s.followAdded(parent, parent.add(s.Name, false))
	s.roll()
}

func TestClustersThatShareARootJoinWithoutLoss(t *testing.T) {
	onlyInFullSuite(t)
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		offline := pkitest.New(t, "offline root", nil)
		parent := startParent(w, 1)
		east := newCluster(w, "east", 2)
		west := newCluster(w, "west", 2)
		for _, c := range []*simulatedCA{east, west} {
			c.createFrom(issuerUnder(w, offline, c.Name))
			c.run()
		}
		parent.revoke(&chanceryv1.Predicate{Serial: "0badc0de"}) // so a cluster that follows it needs the CRL of every issuer
		defer east.Always(allAccept(east, west))()

		east.joinFromFiles(parent)
		east.Within(time.Minute, east.reports("parent.unfollowed", pki.ID(offline.Cert), "`siblings`"),
			parent.reports("downstream.unhealthy", "east"))
		if time.Sleep(hierarchyTTL); east.state().Parent != nil || east.state().Rotation != nil {
			t.Fatal("the cluster follows the parent, although another may share its root")
		}

		west.declare(east.entry(), west.entry())
		east.declare(east.entry(), west.entry())
		east.Within(time.Minute, east.waits(document.PhaseDistribute, "sibling west"))
		time.Sleep(hierarchyTTL)
		west.joinFromFiles(parent)
		parent.Within(4*hierarchyTTL, settled(parent, east, west))
		checkNoOverrides(t, east, west)
	})
}
