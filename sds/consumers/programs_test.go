package consumers

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/internal/api/delivery"
	"github.com/chancery-project/chancery/internal/api/syncwire"
)

func TestNoProbeHidesAStaleReader(t *testing.T) {
	table, _ := open(t, t.TempDir())
	s := firstWriter().start(t, table)
	s.Feeds(&delivery.AcknowledgeRequest{SpiffeId: "spiffe://a.example/web", Unconfirmed: syncwire.KeepsOldRoots})
	for _, unproven := range []string{"", "the port is closed"} {
		table.SetProbed(map[Listeners]string{{PodUID: "pod", Path: "web"}: unproven})
		if got := table.State(1).Details[0].Assurance; got != "delivered: keeps its old roots" {
			t.Errorf("with the probe's result %q: got %q", unproven, got)
		}
	}
}

func TestAProxyAcknowledgesOverSDS(t *testing.T) {
	table, _ := open(t, t.TempDir())
	hand(t, table.Join(Process{1000, 0, 1}, "sds"), svid("default", "v1", time.Hour))
	if got := table.State(1).Details[0].Assurance; got != syncwire.AcknowledgedByProxy {
		t.Errorf("got %q", got)
	}
}
