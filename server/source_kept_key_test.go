package server

import (
	"context"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/test/simulation/world"
)

// watchedStore shows each version that it stores to a test.
type watchedStore struct {
	world.SharedStore
	stored func(data []byte, version uint64)
}

func (s watchedStore) Replace(ctx context.Context, old, next uint64, data []byte) error {
	err := s.SharedStore.Replace(ctx, old, next, data)
	if err == nil {
		s.stored(data, next)
	}
	return err
}

// The servers may stop after any write, so the version that starts a rotation already has the key that the files lost.
func TestARotationStartsWithTheKeyOfItsPredecessor(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		m := newSourceCA(w, "ca", 2)
		m.createFrom(newSource(w, "files", "old"))
		stored := func(data []byte, version uint64) {
			s := must(document.Decode(data, version, m.sealer)).Of(m.domain())
			if s.Rotation != nil && s.Rotation.Phase == document.PhasePrepare && !s.Succession().Predecessor().HasKey() {
				t.Errorf("version %d has the rotation, but not the key of its predecessor", version)
			}
		}
		m.Database.Wrap = func(_ *world.Host, st world.SharedStore) store.Store {
			return phaseHoldingStore{watchedStore{st, stored}, m}
		}
		m.startReplicas()
		m.holdPhases()
		m.supply(newSource(w, "files", "new"))
		m.Within(time.Minute, m.inPhase(document.PhasePrepare))
	})
}
