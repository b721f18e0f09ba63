package server

import (
	"context"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/trust"
)

// watchedStore shows each version that it stores to a test.
type watchedStore struct {
	store.Store
	stored func(data []byte, version uint64)
}

func (s watchedStore) Replace(ctx context.Context, old, next uint64, data []byte) error {
	err := s.Store.Replace(ctx, old, next, data)
	if err == nil {
		s.stored(data, next)
	}
	return err
}

// The servers may stop after any write, so the version that starts a rotation already has the key that the files lost.
func TestARotationStartsWithTheKeyOfItsPredecessor(t *testing.T) {
	sourceTest(t, true, func(t *testing.T) {
		m := newSourceMesh(t, newSource(t, "files", "old"), "cluster.local", "")
		m.store.Store = watchedStore{m.store.Store, func(data []byte, version uint64) {
			s := must(document.Decode(data, version, m.phases.sealer)).Of(must(trust.ParseDomain(m.domain)))
			if s.Rotation != nil && s.Rotation.Phase == document.PhasePrepare && !s.Predecessor().HasKey() {
				t.Errorf("version %d has the rotation, but not the key of its predecessor", version)
			}
		}}
		m.startReplicas()
		m.holdPhases()
		m.supply(newSource(t, "files", "new"), 0, 1)
		m.within(time.Minute, m.inPhase(document.PhasePrepare))
	})
}
