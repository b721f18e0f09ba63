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
func (s *Stream) followStandIn(m *chanceryv1.ConsumersState) error {
	l := s.ledger
	key := s.standInKey(m)
	if m.GetUnrecorded() == 0 {
		s.release(key)
		return nil
	}
	if s.standInStream == nil {
		s.standInStream = new(*s)
		s.standInStream.key = 0
	}
	name := "unrecorded consumers of " + s.origin.AgentName(s.identity)
	if err := s.standInStream.apply(key, name, m); err != nil {
		return err
	}
	until := clock.Earlier(m.GetUntil().AsTime(), time.Now().Add(l.config.MaxLifetime))
	l.record(key, Leaf{Issuer: "any", NotAfter: until}, func() string { return name }, func(*entry) {})
	return nil
}

// standInKey returns the key of a report's stand-in, or 0.
func (s *Stream) standInKey(m *chanceryv1.ConsumersState) uint64 {
	if len(m.GetStandIn()) == 0 {
		return 0
	}
	return Agent(s.ledger.canonicalID(s.identity), m.GetStandIn())
}

// release removes a stand-in, unless a later stream has reported for it.
func (s *Stream) release(key uint64) {
	sh := s.ledger.shard(key)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	later := func(x report) bool { return x.opened > s.opened }
	if e := sh.all[key]; e != nil && !slices.ContainsFunc(e.reports, later) {
		s.ledger.forget(sh, key)
		s.ledger.touch()
	}
}

// settleStandIns settles the released stand-ins of an agent that has reached the goal. A stand-in is settled only by
// the report that released it. The caller holds mu and the shard.
func (l *Ledger) settleStandIns(out *scanResult, e *entry) {
	for i := range e.reports {
		if key := e.reports[i].releasedKey; key != 0 {
			l.addIfSettled(out, key, &entry{agent: true, reports: e.reports[i : i+1]})
		}
	}
}
