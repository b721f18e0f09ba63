package evidence

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/health/delivered"
)

// table holds the entries of the ledger by consumer ID, and keeps the journal in step with them. It is safe for
// concurrent use.
type table struct {
	shards [shards]shard
	count  atomic.Int64 // of entries
	limit  atomic.Int64 // maxConsumers, except in tests

	overflowExpiry atomic.Int64 // last expiry of a certificate that no entry or journal covers, in Unix seconds
	lastExpiry     atomic.Int64 // last expiry of any issued certificate, in Unix seconds

	absent  absentHolders
	changes *changeFlags
	journal *journal // nil unless Config.Journal is set
}

func newTable(changes *changeFlags) *table {
	t := &table{changes: changes}
	t.limit.Store(maxConsumers)
	for i := range t.shards {
		t.shards[i].all = map[uint64]*entry{}
	}
	return t
}

// shard holds the entries whose consumer IDs have the same remainder modulo shards.
type shard struct {
	mu  sync.Mutex
	all map[uint64]*entry
}

func (s *shard) each(f func(consumer uint64, e *entry)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for consumer, e := range s.all {
		f(consumer, e)
	}
}

func (t *table) shard(consumer uint64) *shard { return &t.shards[consumer%shards] }

// each calls f for every consumer, with its shard locked.
func (t *table) each(f func(consumer uint64, e *entry)) {
	for i := range t.shards {
		t.shards[i].each(f)
	}
}

func (t *table) isFull() bool { return t.count.Load() >= t.limit.Load() }

// add creates an entry, or returns nil if the ledger is full. The caller holds the shard.
func (t *table) add(s *shard, consumer uint64, name string) *entry {
	if t.isFull() {
		return nil
	}
	t.count.Add(1)
	e := &entry{name: shorten(name, statusrecord.MaxName)}
	s.all[consumer] = e
	return e
}

// record applies an issued certificate to its consumer's entry, and returns once the journal has it.
func (t *table) record(consumer uint64, x Leaf, name func() string, apply func(*entry)) {
	raiseExpiry(&t.lastExpiry, x.NotAfter)
	s := t.shard(consumer)
	s.mu.Lock()
	e := s.all[consumer]
	if e == nil {
		e = t.add(s, consumer, name())
	}
	if e == nil {
		raiseExpiry(&t.overflowExpiry, x.NotAfter)
	} else {
		apply(e)
	}
	var sequence uint64
	if t.journal != nil {
		sequence = t.journal.addCertificate(consumer, e, x)
	}
	s.mu.Unlock()
	t.changes.touch()
	if t.journal != nil && !t.journal.sync(sequence) { // only the status record can now warn the next process
		raiseExpiry(&t.overflowExpiry, x.NotAfter)
	}
}

// forget removes a released consumer, also from the journal. The caller holds the shard.
func (t *table) forget(s *shard, consumer uint64) {
	delete(s.all, consumer)
	t.count.Add(-1)
	if t.journal != nil {
		t.journal.addRelease(consumer)
	}
}

// overflow returns when the last certificate expires that neither an entry nor the journal covers.
func (t *table) overflow() time.Time { return time.Unix(t.overflowExpiry.Load(), 0) }

// storedHolders returns the absent holders of a shard, and its connected agents, which are absent after a restart.
func (t *table) storedHolders(shard int) []*delivered.Holder {
	all := t.absent.list(shard)
	t.shards[shard].each(func(_ uint64, e *entry) {
		e.agent.eachOpenReport(func(x *report) { all = append(all, x.lastingHolder()) })
	})
	return all
}

// raiseExpiry raises at to notAfter, if that is later.
func raiseExpiry(at *atomic.Int64, notAfter time.Time) {
	for end := notAfter.Unix(); ; {
		if have := at.Load(); have >= end || at.CompareAndSwap(have, end) {
			return
		}
	}
}
