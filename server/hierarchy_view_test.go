package server

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/test/simulation/world"
)

// These tests check that neither side of a hierarchy reports more than it knows.

func (s *simulatedCA) listDownstream() *adminv1.ListDownstreamResponse {
	server := s.servers[s.leader()]
	return must(server.downstream.Admin(server.follower).ListDownstream(s.asAdmin(), nil))
}

// connectedToParent returns a condition: a cluster's own status says whether it is connected.
func (s *simulatedCA) connectedToParent(want bool) func() error {
	return func() error {
		p := s.listDownstream().GetParent()
		pending := health.Pending(must(status.StateOf(must(s.servers[s.leader()].report.Status("test")))))
		if p.GetConnected() != want || p.GetCluster() != s.Name || p.GetServer() == "" ||
			(someLine(pending, "connecting to the parent") == nil) == want {
			return fmt.Errorf("%s has the parent %v, and %q pending", s.Name, p, pending)
		}
		return nil
	}
}

func TestARevocationInAClusterIsIncompleteUntilTheParentHasIt(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent := startParent(w, 1, "west")
		west := parent.join("west", 2)
		listed := func() error {
			if why := must(west.servers[0].distributor.Admin.ListRevocations(west.asAdmin(), nil)).GetDelayed(); why != "" {
				return errors.New(why)
			}
			return nil
		}
		service := parent.servers[0].downstream
		for i, c := range []struct{ cut, mend func() }{
			{func() { west.Uplink.Set(world.Hanging) }, func() { west.Uplink.Set(world.Working) }},
			{func() { must(service.Commands.Forget(t.Context(), "test", "west")) },
				func() { must(service.Commands.Allow(t.Context(), "test", "west")) }},
		} {
			revoke := func(account string) string {
				account += fmt.Sprint(i)
				must(west.issueTo(account))
				return west.revoke(&chanceryv1.Predicate{SpiffeId: "spiffe://cluster.local/ns/foo/sa/" + account}).GetDelayed()
			}
			began := time.Now()
			if why := revoke("a"); why != "" || time.Since(began) >= 5*time.Second { // the command's default wait
				t.Errorf("with the parent, after %s: %s", time.Since(began), why)
			}
			c.cut()
			if why := revoke("b"); !strings.Contains(why, "the parent has not confirmed 1 revoked certificate,") {
				t.Errorf("without the parent: %q", why)
			}
			checkRefusal(t, listed(), "the parent has not confirmed")
			c.mend()
			west.Within(2*time.Minute, listed, west.isCurrent)
		}
	})
}

func TestTheJoinTokenFileMattersOnlyUntilTheClusterHasJoined(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent := startParent(w, 1)
		added := parent.add("east", false)
		east := parent.install("east", 1, added)
		east.putJoinToken("")
		east.startReplica(0)
		east.Within(time.Minute, east.refused("is empty"), east.connectedToParent(false))

		defer parent.Always(func() error {
			for _, c := range parent.servers[0].downstream.Clusters.List() {
				if c.GetIssuerExpiry() != nil && slices.ContainsFunc(c.GetFindings(),
					func(f *adminv1.DownstreamFinding) bool { return f.GetId() == "issuer.missing" }) {
					return fmt.Errorf("the report contradicts itself: %v", c)
				}
			}
			return nil
		})()
		east.putJoinToken("\ufeff" + added.GetJoinToken() + "\r")
		east.Within(time.Minute, east.servers[0].readiness.ready, east.isCurrent, east.connectedToParent(true))

		for _, spoil := range []func(){
			func() { east.putJoinToken("") },
			func() { east.putJoinToken("used") },
			func() {
				east.Check(errors.Join(os.Remove(east.joinTokenFile()), os.Mkdir(east.joinTokenFile(), 0o700)))
			},
		} {
			spoil()
			east.roll()
			east.Within(10*time.Second, east.connectedToParent(true))
		}
	})
}

func TestAClusterUnderAnUnlistedRootIsNotHealthyAndObeysTheDeadline(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		// Like a restored parent, this one has never heard of the cluster's root.
		parent := startParent(w, 1, "east")
		east := newCluster(w, "east", 1)
		east.create()
		east.run()
		must(east.issueTo("batch")) // holds every ordinary rotation
		old := east.activeRoot()
		east.follow(parent, parent.pin())
		east.roll()
		unhealthy := []func() error{
			east.reports("parent.other-root", old), parent.reports("downstream.lagging", old), func() error {
				if east.isCurrent() == nil {
					return errors.New("east is current")
				}
				return nil
			},
		}
		parent.Within(15*time.Second, unhealthy...)
		parent.rotate(planner.Request{Reason: document.ReasonCompromised, Deadline: 20 * time.Second})
		parent.Throughout(time.Now().Add(15*time.Second), unhealthy...)
		parent.Within(45*time.Second, distrust(old, east))
		parent.Within(time.Minute, settled(parent, east), east.isCurrent)
		if err := east.reports("parent.other-root")(); err == nil {
			t.Error("the finding stays")
		}
	})
}

func TestTheGateDoesNotCallItsLimitTheIssuersExpiry(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent := startParent(w, 1, "west")
		parent.join("west", 1).Uplink.Set(world.Hanging)
		time.Sleep(time.Second)
		parent.rotate(urgently)
		until := parent.listDownstream().GetClusters()[0].GetCountsUntil().AsTime()
		parent.Within(10*time.Second, parent.waitsFor("cluster west", "counts until "+text.Time(until)))
	})
}
