package evidence

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/collect"
)

// This file rebuilds the ledger from the journal after a crash, and produces the records of a compacted journal.

// openJournal recovers the consumers from the journal, unless a snapshot had them, and starts a new journal.
func (l *Ledger) openJournal() {
	if l.config.Journal == "" {
		return
	}
	j := &journal{file: l.config.Journal, sealer: l.config.Sealer, logger: l.config.Logger, entries: l.journalRecords}
	if l.restored.Instances == nil {
		if err := j.read(l.replay); err != nil {
			j.logger.Warn("cannot read the consumer journal; rotations wait until earlier certificates expire",
				"file", j.file, "reason", err.Error())
			l.restored = coverage{}
			l.lastExpiry.Store(0)
			for i := range l.shards {
				clear(l.shards[i].all)
			}
		}
		for i := range l.shards {
			l.count.Add(int64(len(l.shards[i].all)))
		}
	}
	j.covered = l.restored
	j.writing.Lock()
	defer j.writing.Unlock()
	j.compact()
	l.journal = j
}

// replay creates an entry for each consumer that may hold a valid certificate. What it has acknowledged is unknown, so
// it lags until it reports or calls again, to any replica.
func (l *Ledger) replay(records []journalRecord) {
	start := l.start.UnixMilli()
	for _, r := range records {
		l.replayHolders(&r)
		s := l.shard(r.Consumer)
		if r.Coverage != nil {
			l.restored = *r.Coverage
		} else if r.Released {
			delete(s.all, r.Consumer)
		}
		for _, x := range r.Given {
			if int64(x.Until)*1000 <= start {
				continue
			}
			e := s.all[r.Consumer]
			if e == nil {
				e = &entry{recovered: true}
				s.all[r.Consumer] = e
			}
			e.name = r.Name
			e.pod = r.Pod
			e.holder = r.Client
			e.agent = r.Agent
			e.isStandIn = r.StandIn
			e.identity = r.Identity
			e.origin = r.Origin
			e.addIssued(leaf{x.Issuer, x.Until, start})
			if !e.agent {
				// As in recordResponse, a call in the first quarter of the remaining lifetime confirms nothing.
				e.respondedAt = start
				e.confirmAfter = start + (int64(x.Until)*1000-start)/4
			}
			if r.Client != nil && r.Client.Renews {
				e.client = r.Client
			}
			l.raiseExpiry(&l.lastExpiry, time.Unix(int64(x.Until), 0))
		}
	}
}

// resume marks the recovered consumers that the previous process had seen reach the current goal, so that a crash does
// not restart a phase. The caller holds mu.
func (l *Ledger) resume() {
	if !l.inherits() {
		return
	}
	behind := collect.Set(l.previous.behind, func(b statusrecord.Behind) uint64 { return b.Consumer })
	l.each(func(consumer uint64, e *entry) {
		if e.recovered && !behind[consumer] && !e.isStandIn { // a stand-in may be newer than the record
			e.reached = l.since
		}
	})
}

// journalRecords appends a record for each consumer of a shard, with every certificate that it may hold.
func (l *Ledger) journalRecords(all []journalRecord, shard int) []journalRecord {
	l.shards[shard].each(func(consumer uint64, e *entry) {
		var held []leaf
		for _, x := range e.reports {
			held = append(held, x.held...)
		}
		if held = slices.Concat(held, e.issued); e.journaled.until > 0 {
			held = append(held, e.journaled)
		}
		// Replay dated the certificates at the start of this process. Writing 0 keeps that date from replacing the real
		// one, which the absent holder has.
		replayed := e.recovered && e.latest == nil && !e.connected()
		for i := 0; replayed && i < len(held); i++ {
			held[i].at = 0 // its holder has the real time
		}
		if len(held) > 0 {
			all = append(all, e.journalRecord(consumer, held))
		}
	})
	for _, h := range l.storedHolders(shard) {
		all = append(all, journalRecord{Holder: h})
	}
	return all
}

func (e *entry) journalRecord(consumer uint64, given []leaf) journalRecord {
	return journalRecord{
		Consumer: consumer, Given: saveLeaves(given), Name: e.name, Pod: e.pod, Agent: e.agent, Identity: e.identity,
		Origin: e.origin, Client: e.holder, StandIn: e.isStandIn,
	}
}

// each calls f for every consumer, with its shard locked.
func (l *Ledger) each(f func(consumer uint64, e *entry)) {
	for i := range l.shards {
		l.shards[i].each(f)
	}
}

func (s *shard) each(f func(consumer uint64, e *entry)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for consumer, e := range s.all {
		f(consumer, e)
	}
}
