package server

import (
	"errors"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/test/simulation/world"
)

func TestAServerThatMissedARecoveryClosesItsPort(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world.World) {
		m := newOutageCA(w, 2)
		m.start()
		st := m.Database.Direct()
		other := must(keys.ParseSealer(keys.NewSealingKey(), ""))
		storeWithOtherKey := func(later uint64) {
			_, version, err := st.Load(t.Context())
			m.Check(err)
			doc := m.servers[0].state.authority.Document().Clone()
			doc.Version = version + later
			m.Check(st.Replace(t.Context(), version, doc.Version, must(doc.Encode(other))))
		}

		storeWithOtherKey(1) // damage, which must not stop issuance
		m.Throughout(time.Now().Add(time.Minute), m.ready, m.issues)

		storeWithOtherKey(1 << 32)
		m.Within(time.Minute, func() error {
			for _, s := range m.servers {
				if !errors.Is(s.readiness.readyToServe(), replica.ErrSuperseded) || !s.readiness.grpc.Stopping() {
					return errors.New("a replica still serves")
				}
			}
			return nil
		})
		time.Sleep(time.Minute)
		if m.issues() == nil {
			t.Error("a retired replica issues")
		}
		if _, err := m.servers[0].report.Status("test"); err != nil {
			t.Errorf("it no longer reports: %v", err)
		}
	})
}
