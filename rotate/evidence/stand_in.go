package evidence

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/clock"
)

// While an agent cannot store its table, its reports also go to a second entry, the stand-in. Only that process knows
// the stand-in's ID. After a crash, the stale table therefore replaces or settles only the first entry, at any replica,
// and the stand-in counts until its certificates expire.

// followStandIn updates the stand-in and returns once the journal has it, or releases it if the table is complete.
// agent is the key of the agent's own entry.
func (s *Stream) followStandIn(agent uint64, m *chanceryv1.ConsumersState) error {
	key := s.standInKey(m)
	if m.GetUnrecorded() == 0 {
		s.release(key)
		return nil
	}
	if s.standInStream == nil {
		s.standInStream = new(*s)
		s.standInStream.key = 0
	}
	name := "unrecorded consumers of " + s.conn.origin.AgentName(s.conn.identity)
	if err := s.standInStream.apply(key, agent, name, m); err != nil {
		return err
	}
	until := clock.Earlier(m.GetUntil().AsTime(), time.Now().Add(s.config.MaxLifetime))
	s.table.record(key, Leaf{Issuer: "any", NotAfter: until}, func() string { return name }, func(*entry) {})
	return nil
}

// standInKey returns the key of a report's stand-in, or 0.
func (s *Stream) standInKey(m *chanceryv1.ConsumersState) uint64 {
	if len(m.GetStandIn()) == 0 {
		return 0
	}
	return Agent(s.config.canonicalID(s.conn.identity), m.GetStandIn())
}

// release removes a stand-in, unless a later stream has reported for it.
func (s *Stream) release(key uint64) {
	sh := s.table.shard(key)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	later := func(x report) bool { return x.opened > s.conn.opened }
	if e := sh.all[key]; e != nil && !slices.ContainsFunc(e.agent.reports, later) {
		s.table.forget(sh, key)
		s.table.changes.touch()
	}
}
