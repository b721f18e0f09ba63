package server

import (
	"strings"
	"testing"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/rotate/controller"
	"github.com/chancery-project/chancery/test/simulation/world"
)

func TestClustersCanRevokeUnderAnAbandonedRoot(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent := startParent(w, 1, "east", "west")
		east := parent.join("east", 1)
		west := parent.join("west", 1)
		warnings := func() string {
			return strings.Join(parent.revoke(&chanceryv1.Predicate{Serial: "0badc0de"}).GetMissingLogs(), "\n") // which makes `revoke` exit with 2
		}

		old := parent.activeRoot()
		parent.rotate(urgently)
		w.Within(2*hierarchyTTL, distrust(old, parent, east, west), settled(parent, east, west))
		if got := warnings(); got != "" {
			t.Errorf("before the rollback: %s", got)
		}

		abandoned := parent.activeRoot()
		parent.command(controller.Change{What: "rollback"})
		w.Within(2*hierarchyTTL, distrust(abandoned, parent, east, west), settled(parent, east, west))
		if got := warnings(); got != "" {
			t.Errorf("after the rollback: %s", got)
		}
	})
}
