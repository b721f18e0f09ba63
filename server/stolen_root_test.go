package server

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/test/simulation/world"
)

// In simulated time, only timers take any. The agents have moved, so each replica lists agents that the other must
// settle. The rotations follow each other sooner than any rate limit recovers.
func TestAStolenRootIsDistrustedWithoutWaitingForTimers(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		m := startFrom(w, newSource(w, "sealed", "first"))
		m.roll()
		time.Sleep(time.Minute)
		for range 3 {
			stolen := m.activeRoot()
			m.Check(m.compromise(planner.NewRoot{}))
			time.Sleep(2 * time.Second)
			m.Check(m.inPhase("")())
			m.Check(m.trustsOnly(m.activeRoot())())
			past := m.state().Past[0]
			if past.FromRoot != stolen || m.activeRoot() == stolen || len(past.Overrides) > 0 {
				t.Errorf("root %s was stolen, and the rotation ended as %+v", stolen, past)
			}
			time.Sleep(65 * time.Second) // the agents leave the servers' old certificates
		}
	})
}
