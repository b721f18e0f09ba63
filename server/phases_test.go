package server

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/test/simulation/world"
)

// phaseGate lets a rotation enter its next phase only when the test has released the current one.
type phaseGate struct{ on, held atomic.Bool }

// gatePhases prepares the replicas that start from now on for holdPhases.
func (m *testCA) gatePhases() {
	m.phases = new(phaseGate)
	m.Database.Wrap = func(_ *world.Host, st world.SharedStore) store.Store { return gatedStore{st, m} }
}

// holdPhases makes each phase wait for release.
func (m *testCA) holdPhases() { m.phases.on.Store(true) }

func (m *testCA) release() { m.phases.held.Store(false) }

type gatedStore struct {
	world.SharedStore
	of *testCA
}

func (s gatedStore) phase(data []byte, version uint64) document.Phase {
	for _, state := range must(document.Decode(data, version, s.of.sealer)).Domains {
		if r := state.Rotation; r != nil {
			return r.Phase
		}
	}
	return ""
}

func (s gatedStore) Replace(ctx context.Context, old, next uint64, data []byte) error {
	gate := s.of.phases
	if !gate.on.Load() {
		return s.SharedStore.Replace(ctx, old, next, data)
	}
	stored, version, err := s.Load(ctx)
	if err != nil {
		return err
	}
	from := s.phase(stored, version)
	to := s.phase(data, next)
	if version == old && from != to && from != "" && gate.held.Load() {
		return errors.New("the test holds the phase")
	}
	err = s.SharedStore.Replace(ctx, old, next, data)
	if err == nil && from != to {
		gate.held.Store(true)
	}
	return err
}
