package evidence

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/chancery-project/chancery/health/delivered"
)

// This file rebuilds the table from the journal after a crash, and produces the records of a compacted journal.

// openJournal starts a new journal. Unless a snapshot had the consumers, it first recovers them from the old journal.
// restored is the snapshot's coverage, or zero. It returns the coverage of the entries that the table then has.
func (t *table) openJournal(c *Config, restored coverage, start time.Time) coverage {
	j := &journal{file: c.Journal, sealer: c.Sealer, logger: c.Logger, entries: t.journalRecords}
	if restored.Instances == nil {
		if err := j.read(func(records []journalRecord) { t.replay(records, &restored, start.UnixMilli()) }); err != nil {
			j.logger.Warn("cannot read the consumer journal; rotations wait until earlier certificates expire",
				"file", j.file, "reason", err.Error())
			restored = coverage{}
			t.lastExpiry.Store(0)
			for i := range t.shards {
				clear(t.shards[i].all)
			}
		}
		for i := range t.shards {
			t.count.Add(int64(len(t.shards[i].all)))
		}
	}
	j.covered = restored
	j.writing.Lock()
	defer j.writing.Unlock()
	j.compact()
	t.journal = j
	return restored
}

// replay creates an entry for each consumer that may hold a valid certificate. What it has acknowledged is unknown, so
// it lags until it reports or calls again, to any replica. restored receives the last coverage, and start is when this
// process started.
func (t *table) replay(records []journalRecord, restored *coverage, start int64) {
	for _, r := range records {
		t.replayHolders(&r)
		s := t.shard(r.Consumer)
		if r.Coverage != nil {
			*restored = *r.Coverage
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
			e.client.caller = r.Client
			e.isAgent = r.Agent
			e.agent.isStandIn = r.StandIn
			e.agent.identity = r.Identity
			e.agent.origin = r.Origin
			e.addIssued(leaf{x.Issuer, x.Until, start})
			if !e.isAgent {
				// As in clientState.responded, a call in the first quarter of the remaining lifetime confirms nothing.
				e.client.respondedAt = start
				e.client.confirmAfter = start + (int64(x.Until)*1000-start)/4
			}
			if r.Client != nil && r.Client.Renews {
				e.client.renewer = r.Client
			}
			raiseExpiry(&t.lastExpiry, time.Unix(int64(x.Until), 0))
		}
	}
}

// replayHolders restores the absent holders from a record of the journal. The journal omits a client's renewals within
// journalSlack, so the client's last contact may be that much later than recorded.
func (t *table) replayHolders(r *journalRecord) {
	if r.Holder != nil {
		t.absent.put(r.Holder)
	}
	for _, x := range loadLeaves(r.Given) {
		switch {
		case r.Agent && !r.StandIn:
			pod := binary.BigEndian.AppendUint64(nil, r.Pod) // enough for the key
			t.absent.renewed(agentHolder(r.Identity, new(r.Origin), pod), x)
		case r.Client != nil && r.Client.Renews:
			h := clientHolder(new(delivered.Holder), r.Client, x)
			if x.at > 0 {
				h.At = min(x.at+journalSlack.Milliseconds(), time.Now().UnixMilli())
			}
			t.absent.put(h)
		}
	}
}

// journalRecords appends a record for each consumer of a shard, with every certificate that it may hold.
func (t *table) journalRecords(all []journalRecord, shard int) []journalRecord {
	t.shards[shard].each(func(consumer uint64, e *entry) {
		var held []leaf
		for _, x := range e.agent.reports {
			held = append(held, x.held...)
		}
		if held = slices.Concat(held, e.issued); e.journaled.until > 0 {
			held = append(held, e.journaled)
		}
		// Replay dated the certificates at the start of this process. Writing 0 keeps that date from replacing the real
		// one, which the absent holder has.
		replayed := e.recovered && e.client.latest == nil && !e.agent.connected()
		for i := 0; replayed && i < len(held); i++ {
			held[i].at = 0 // its holder has the real time
		}
		if len(held) > 0 {
			all = append(all, newJournalRecord(consumer, e, held))
		}
	})
	for _, h := range t.storedHolders(shard) {
		all = append(all, journalRecord{Holder: h})
	}
	return all
}
