package server

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/test/simulation/world"
)

// phaseHold lets a rotation enter its next phase only when the test has released the current one.
type phaseHold struct{ on, held atomic.Bool }

// preparePhaseHolds prepares the replicas that start from now on for holdPhases.
func (m *simulatedCA) preparePhaseHolds() {
	m.phases = new(phaseHold)
	m.Database.Wrap = func(_ *world.Host, st world.SharedStore) store.Store { return phaseHoldingStore{st, m} }
}

// holdPhases makes each phase wait for release.
func (m *simulatedCA) holdPhases() { m.phases.on.Store(true) }

func (m *simulatedCA) release() { m.phases.held.Store(false) }

type phaseHoldingStore struct {
	world.SharedStore
	of *simulatedCA
}

func (s phaseHoldingStore) phase(data []byte, version uint64) document.Phase {
	for _, state := range must(document.Decode(data, version, s.of.sealer)).Domains {
		if r := state.Rotation; r != nil {
			return r.Phase
		}
	}
	return ""
}

func (s phaseHoldingStore) Replace(ctx context.Context, old, next uint64, data []byte) error {
	hold := s.of.phases
	if !hold.on.Load() {
		return s.SharedStore.Replace(ctx, old, next, data)
	}
	stored, version, err := s.Load(ctx)
	if err != nil {
		return err
	}
	from := s.phase(stored, version)
	to := s.phase(data, next)
	if version == old && from != to && from != "" && hold.held.Load() {
		return errors.New("the test holds the phase")
	}
	err = s.SharedStore.Replace(ctx, old, next, data)
	if err == nil && from != to {
		hold.held.Store(true)
	}
	return err
}
