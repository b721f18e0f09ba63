package server

import (
	"errors"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/test/simulation/world"
)

// Offline commands and failed starts sign no SVID, so the first rotation does not wait for their unknown consumers.
func TestOnlyAServerThatRanHasEarlierConsumers(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		m := newSourceCA(w, "ca", 2)
		m.createFrom(newSource(w, "offline", "old"))
		if err := m.Replicas[0].Start(); !errors.Is(err, authority.ErrOffline) {
			t.Fatalf("a start before the import: %v", err)
		}
		m.importOffline()
		for i := range m.servers { // as if its port were in use. The second replica registers here.
			c := &replicaState{settings: m.settings(i), logger: discard, registry: prometheus.NewRegistry()}
			m.Check(m.on(i, func() error { return c.open(t.Context()) }))
			c.close()
		}
		m.startReplicas()
		m.startPods()
		for i, s := range m.servers {
			mark := must(replica.ReadHighWaterMark(s.state.settings.Storage.store.MarkFile(), s.state.settings.Storage.domain, s.state.sealer))
			if mark.Version == 0 || !s.state.authority.First() {
				t.Errorf("replica %d has a mark of version %d; it is the first: %t", i, mark.Version, s.state.authority.First())
			}
		}
		m.Check(m.rotateTo(planner.Generate))
		m.Within(time.Minute, m.inPhase("reissue"))
		m.restart()
		if m.servers[0].state.authority.First() || m.servers[1].state.authority.First() {
			t.Error("a replica that has run counts as new")
		}
	})
}
