package server

import (
	"errors"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/test/simulation/world"
)

func TestARevocationIsIncompleteWhileAForgottenClustersIssuerIsValid(t *testing.T) {
	inHierarchy(t, false, func(t *testing.T, parent, east, west *simulatedCA) {
		must(parent.servers[0].downstream.Commands.Forget(t.Context(), "test", "west"))
		reported := parent.reports("downstream.forgotten", "west")
		if reported() == nil {
			t.Error("the cluster is reported before anything is revoked")
		}
		identity := &chanceryv1.Predicate{SpiffeId: west.svid().ID().String()}
		parent.Check(someLine(parent.revoke(identity).GetMissingLogs(), "cluster west was forgotten", "rotate start"))
		parent.Check(reported())
		parent.rotate(urgently)
		parent.Within(2*time.Minute, settled(parent, east))
		if gaps := parent.revoke(identity).GetMissingLogs(); len(gaps) > 0 || reported() == nil {
			t.Errorf("after the remedy: %q; findings %q", gaps, parent.allFindings())
		}
	})
}

func TestInvariant4AClustersRenewedIssuerWaitsForAnAbsentAgent(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent := startParent(w, 1, "east", "west")
		west := parent.join("west", 1)
		parent.issuerTTL = 4 * time.Minute // it is renewed within 2 minutes, and waits for at least 3
		east := parent.join("east", 1)
		enforceCRLs(parent, east, west)
		first := east.activeIssuer()
		time.Sleep(80 * time.Second)
		west.Network.Set(world.Hanging)
		time.Sleep(55 * time.Second)
		if east.activeIssuer() != first || east.document().Prepared(east.domain()) == nil {
			t.Fatal("the new issuer signs, or east has none")
		}
		west.Network.Set(world.Working)
		parent.Within(90*time.Second, func() error {
			if east.activeIssuer() == first {
				return errors.New("the new issuer does not sign yet")
			}
			return nil
		})
	})
}
