package statusrecord

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/random"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

const (
	// HeartbeatInterval is how often an unchanged record is rewritten to show that its replica is alive.
	HeartbeatInterval = time.Minute
	// writeEvery is the minimum time between writes.
	writeEvery = time.Second
	// writeBurst is how many writes may come sooner while a compromised key is replaced. It is enough for all phases.
	writeBurst = 20
	// checkpointEvery is the write interval if only the checkpoint has changed and there are other replicas.
	checkpointEvery = 10 * time.Second
	// evidenceEvery is the write interval if only the lagging consumers or their reasons have changed. See Hurry.
	evidenceEvery = 10 * time.Second
	// readEvery is the polling interval, and readApart the minimum time between reads after Wake.
	readEvery = 10 * time.Second
	readApart = 100 * time.Millisecond
	// maxBackoff is the longest delay between retries while the store fails.
	maxBackoff = 30 * time.Second
	// storeTime bounds one call of the store.
	storeTime = 10 * time.Second
	// twinTime is how long a second process under this replica's name is remembered after it wrote last.
	twinTime = 3 * HeartbeatInterval
)

// Config configures a Store.
type Config struct {
	Store   store.StatusRecords
	Sealer  *keys.Sealer
	Domain  trust.Domain
	Replica string
	Logger  *slog.Logger
	Clock   *clock.Monitor // is told the times in other replicas' records; may be nil
}

// Store writes this replica's record and reads those of the others. All methods are safe for concurrent use.
type Store struct {
	config    Config
	started   time.Time
	wake      chan struct{} // wakes Run
	calls     notify.Mutex  // held over reads and writes, so that none is overtaken by a later one
	announced atomic.Int64  // see Announced

	mu        sync.Mutex        // guards all below
	own       Record            // what this replica's record should contain
	ready     bool              // Own was called
	stored    *Record           // the last record written, before trimming; nil if the store no longer has it
	written   Record            // the last record written, as trimmed to fit
	raw       []byte            // its bytes
	wrote     time.Time         // when it was written
	paced     time.Time         // when a write of a burst may follow; see writeBurst
	news      bool              // Wake was called
	others    map[string]*other // by replica
	list      []Record          // the records in others, sorted by name
	listed    func(string) bool // whether the document lists a replica; nil until Keep is called
	changed   notify.Guarded    // see Changed
	read      time.Time         // when all records were read last; zero: never
	readAt    time.Time         // when that read began
	failing   [2]error          // why the last write and the last read failed
	since     time.Time         // when the first of these failed
	loud      bool              // the failure was logged as an error
	heartbeat time.Duration     // the current heartbeat interval
	former    *Record           // the previous process's record; see Former
	hasFormer bool              // former was loaded
	hurry     bool              // the next write need not wait for evidenceEvery
	last      func()            // called before the final write
	stopped   string            // for Evidence.stopped
	address   string            // for Evidence.addresses
	digests   string            // for Evidence.config
	facts     string            // for Evidence.facts
	twin      time.Time         // when another process's record was found in place of ours; zero: never
	twinSum   [sha256.Size]byte // of that record
}

// other is what is known of another replica's record.
type other struct {
	sum       [sha256.Size]byte // of the stored bytes; zero if the record is missing
	record    *Record           // the last good one; nil: none yet
	raw       []byte            // its stored bytes
	rejection string            // why the stored record is rejected, if it is
}

// Open returns a Store. It does not access the store.
func Open(c Config) *Store {
	var b [8]byte
	rand.Read(b[:])
	return &Store{
		config: c, started: time.Now(), wake: make(chan struct{}, 1), others: map[string]*other{},
		own: Record{Replica: c.Replica, Instance: binary.BigEndian.Uint64(b[:]), Format: document.NewestFormat},
	}
}

// Replica returns this replica's name.
func (b *Store) Replica() string { return b.config.Replica }

// Own changes this replica's record, which is written soon. Nothing is written before the first call, because the
// previous process's record knows more until then. change must not retain the record or later modify what it puts
// there. The Store sets Instance, Sequence and Seen.
func (b *Store) Own(change func(*Record)) {
	b.mu.Lock()
	before := b.own
	change(&b.own)
	b.own.Replica = before.Replica
	b.own.Instance = before.Instance
	b.own.Sequence = before.Sequence
	b.own.Seen = before.Seen
	same := b.own.sameContent(&before) && b.ready
	b.ready = true
	b.mu.Unlock()
	if !same {
		notify.Wake(b.wake)
	}
}

// SetEvidence changes the evidence in this replica's record. It is not written before the first call of Own.
func (b *Store) SetEvidence(change func(*Evidence)) {
	b.mu.Lock()
	before := b.own.Evidence
	change(&b.own.Evidence)
	same := b.own.Evidence.equal(&before)
	b.mu.Unlock()
	if !same {
		notify.Wake(b.wake)
	}
}

// Hurry writes changed evidence without waiting for evidenceEvery.
func (b *Store) Hurry() {
	b.mu.Lock()
	b.hurry = true
	b.mu.Unlock()
	notify.Wake(b.wake)
}

// Announced returns the stored Evidence.MaxNotAfter in Unix seconds, or 0 before the first write. It is cheap enough to
// call for every certificate.
func (b *Store) Announced() int64 { return b.announced.Load() }

// Former returns the record of this replica's previous process, or nil. known is false until the store has been read.
func (b *Store) Former() (n *Record, known bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.former, b.hasFormer
}

// Last sets a function that is called before Run's final write.
func (b *Store) Last(f func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.last = f
}

// All returns Others, including dead replicas, plus this replica's last written record, if any.
func (b *Store) All() []Record {
	b.mu.Lock()
	defer b.mu.Unlock()
	out := slices.Clone(b.list)
	if b.wrote.IsZero() {
		return out
	}
	return append(out, b.written)
}

// Mine returns this replica's record, including unwritten changes.
func (b *Store) Mine() Record {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.own
}

// Others returns the last valid record of each other replica, sorted by name. Records that are missing from the store
// stay until Keep drops them. Callers must not change them.
func (b *Store) Others() []Record {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.list
}

// Changed returns a channel that is closed when Others, Failure or Err next change, or this replica has written an
// acknowledgment or evidence that gates read from All. Call it before those.
func (b *Store) Changed() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.changed.Next()
}

// Wake makes Run read the records soon. It does not block: it is for store.Watch.
func (b *Store) Wake() {
	b.mu.Lock()
	b.news = true
	b.mu.Unlock()
	notify.Wake(b.wake)
}

// Err returns an error if another live process writes under this replica's name. The replica must not serve then.
func (b *Store) Err() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.twin.IsZero() || time.Since(b.twin) > twinTime {
		return nil
	}
	return fmt.Errorf(
		"another process is writing to the store as replica %s, last seen at %s: each replica needs its own "+
			"name (`state.replica`) and its own log directory", b.config.Replica, text.Time(b.twin))
}

// Fresh returns when the records were last read, or zero, and the errors of the last write and read.
func (b *Store) Fresh() (read time.Time, why error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.read, errors.Join(b.failing[:]...)
}

// Rejections returns, by replica, why its stored record is rejected. Its previous record stays in effect.
func (b *Store) Rejections() map[string]string {
	b.mu.Lock()
	defer b.mu.Unlock()
	out := map[string]string{}
	for name, o := range b.others {
		if o.rejection != "" {
			out[name] = o.rejection
		}
	}
	return out
}

// Keep sets which replicas the document lists. Missing records of unlisted replicas are forgotten. Those of listed
// replicas are restored, because a replica that starts now would not otherwise learn their content.
func (b *Store) Keep(listed func(replica string) bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.listed = listed
	known := len(b.others)
	maps.DeleteFunc(b.others, func(name string, o *other) bool {
		return !listed(name) && (o.record == nil || o.sum == [sha256.Size]byte{})
	})
	if len(b.others) != known {
		b.publish()
	}
}

// mend restores missing records and deletes obsolete ones.
func (b *Store) mend(ctx context.Context) error {
	lost := map[string][]byte{}
	var obsolete []string
	earliest := b.config.Clock.Earliest(time.Now())
	b.mu.Lock()
	for name, o := range b.others {
		if n := o.record; n != nil && b.listed != nil && !b.listed(name) && name != b.config.Replica &&
			earliest.Sub(n.Seen) > ca.LeafTTLLimit+time.Hour {
			obsolete = append(obsolete, name) // the name is unused, and all of its certificates have expired
		}
		if o.record != nil && o.sum == [sha256.Size]byte{} && b.listed != nil && b.listed(name) {
			lost[name] = o.raw
		}
	}
	b.mu.Unlock()
	for _, name := range obsolete {
		if err := b.config.Store.DeleteStatusRecord(ctx, name); err != nil {
			return err
		}
	}
	for name, raw := range lost {
		b.config.Logger.Warn("a replica's status record is missing from the store; restoring it", "replica", name)
		if err := b.put(ctx, name, raw); err != nil {
			return err
		}
	}
	return nil
}

func (b *Store) put(ctx context.Context, name string, data []byte) error {
	ctx, cancel := context.WithTimeout(ctx, storeTime)
	defer cancel()
	return b.config.Store.PutStatusRecord(ctx, name, data)
}

// HeirName returns the name under which a replica's last record is kept after its log was replaced.
func HeirName(replica string, logID uint32) string {
	id := fmt.Sprintf(".%d", logID)
	return replica[:min(len(replica), store.MaxName-len(id))] + id
}

// remember loads the previous process's record, once. Its evidence applies until SetEvidence replaces it. Caller holds
// mu.
func (b *Store) remember(raw []byte) {
	if b.hasFormer {
		return
	}
	b.hasFormer = true
	n, err := decode(raw, b.config.Sealer, b.config.Domain, b.config.Replica)
	if err != nil { // missing or not authentic
		return
	}
	b.former = n
	if none := (Evidence{}); b.own.Evidence.equal(&none) {
		b.own.Evidence = n.Evidence
	}
}

// bequeath runs before the first write. If the stored record is about a previous log of this replica, it copies the
// record to its HeirName, so that its certificates stay revoked.
func (b *Store) bequeath(ctx context.Context, logID uint32) error {
	all, err := b.config.Store.StatusRecords(ctx)
	if err != nil {
		return err
	}
	b.mu.Lock()
	b.remember(all[b.config.Replica])
	former := b.former
	b.mu.Unlock()
	if former == nil || former.LogID == logID || len(former.Revoked) == 0 { // nothing to preserve
		return nil
	}
	old := *former
	old.Replica = HeirName(b.config.Replica, old.LogID)
	old.Evidence = Evidence{} // this replica's record carries it on
	data, err := old.encode(b.config.Sealer, b.config.Domain)
	if err != nil {
		return err
	}
	b.config.Logger.Warn("this replica's issuance log has changed; keeping the revocations of the previous log",
		"log_id", old.LogID)
	return b.put(ctx, old.Replica, data)
}

// publish rebuilds the list and signals Changed. Caller holds mu.
func (b *Store) publish() {
	b.list = nil
	for _, name := range slices.Sorted(maps.Keys(b.others)) {
		if n := b.others[name].record; n != nil {
			b.list = append(b.list, *n)
		}
	}
	b.changed.Notify()
}

// Read reads the records now. On success they are at least as new as the call.
func (b *Store) Read(ctx context.Context) error {
	b.calls.Lock()
	defer b.calls.Unlock()
	ctx, cancel := context.WithTimeout(ctx, storeTime)
	defer cancel()
	b.mu.Lock()
	b.news = false // what comes from here on may not be in the answer
	b.mu.Unlock()
	asked := time.Now()
	all, err := b.config.Store.StatusRecords(ctx)
	if err == nil {
		b.take(all, asked)
	}
	b.result(ctx, 1, err)
	return err
}

// take processes the records that the store was asked for at the given time.
func (b *Store) take(all map[string][]byte, asked time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	// A record that has changed since a read a moment ago shows what its writer's clock says now. The start of that
	// read counts, because this process may have been paused before it saw the answer.
	prompt := now.Sub(b.readAt) <= 2*readEvery && !clock.Jumped(b.readAt, now)
	b.read = now
	b.readAt = asked
	b.remember(all[b.config.Replica])
	changed := false
	for name, raw := range all {
		if name == b.config.Replica {
			changed = b.checkOwn(raw) || changed
			continue
		}
		o := b.others[name]
		if o == nil {
			o = new(other)
			b.others[name] = o
		}
		if sum := sha256.Sum256(raw); sum != o.sum {
			o.sum = sum
			before := o.record
			b.adopt(name, o, raw)
			b.witness(before, o.record, prompt)
			changed = true
		}
	}
	if _, present := all[b.config.Replica]; !present {
		b.stored = nil // it is to be written again
	}
	for name, o := range b.others {
		if _, present := all[name]; present {
			continue
		}
		if o.record == nil {
			delete(b.others, name)
		}
		if o.sum != [sha256.Size]byte{} {
			o.sum = [sha256.Size]byte{}
			o.rejection = "it is missing from the store"
			changed = true
		}
	}
	if changed {
		b.publish()
	}
}

// witness passes the time in a replica's new record to the clock monitor. With prompt, the record was written since a
// read a moment ago, so it shows the writer's present time. Otherwise its age is unknown.
func (b *Store) witness(before, n *Record, prompt bool) {
	if n == nil {
		return
	}
	sameWrite := before != nil && n.Instance == before.Instance && n.Sequence == before.Sequence
	switch {
	case sameWrite: // only restored
	case prompt && before != nil:
		b.config.Clock.Heard(n.Replica, n.Seen)
	default:
		b.config.Clock.Found(n.Replica, n.Seen)
	}
}

// adopt accepts another replica's record if it is valid and not older than the known one. Caller holds mu.
func (b *Store) adopt(name string, o *other, raw []byte) {
	n, err := decodeAfter(o.record, raw, b.config.Sealer, b.config.Domain, name)
	if err == nil && o.record != nil && n.Instance == o.record.Instance && n.Sequence < o.record.Sequence {
		err = errors.New("it is older than one read earlier: it was rolled back")
	}
	before := o.rejection
	if err == nil {
		o.record = n
		o.raw = raw
		o.rejection = ""
		return
	}
	o.rejection = err.Error()
	if o.rejection != before {
		b.config.Logger.Error("rejected the status record of another replica", "replica", name, "reason", o.rejection)
	}
}

// checkOwn checks the stored record under this replica's name. A newer one from another process means that two share
// the name; an older one is from the previous run. It reports whether Err changes. Caller holds mu.
func (b *Store) checkOwn(raw []byte) bool {
	if b.stored == nil || bytes.Equal(raw, b.raw) {
		return false
	}
	n, err := decode(raw, b.config.Sealer, b.config.Domain, b.config.Replica)
	switch {
	case err == nil && n.Instance == b.own.Instance && n.Sequence >= b.stored.Sequence:
		return false
	case err != nil || n.Instance == b.own.Instance || n.Seen.Before(b.started): // corrupt or rolled back: rewrite it
		b.stored = nil
		return false
	}
	sum := sha256.Sum256(raw)
	if sum == b.twinSum { // it was seen already
		return false
	}
	first := b.twin.IsZero() || time.Since(b.twin) > twinTime
	b.twin = time.Now()
	b.twinSum = sum
	if first {
		b.config.Logger.Error("another process is writing to the store under this replica's name",
			"replica", b.config.Replica)
	}
	return first
}

// Write writes this replica's record now, unless the store is up to date.
func (b *Store) Write(ctx context.Context) error { return b.write(ctx, false) }

// write writes this replica's record if it has changed or, with beat, as a heartbeat.
func (b *Store) write(ctx context.Context, beat bool) error {
	b.calls.Lock()
	defer b.calls.Unlock()
	b.mu.Lock()
	unchanged := b.stored != nil && b.own.sameContent(b.stored)
	if !b.ready || (unchanged && !beat) {
		b.mu.Unlock()
		return nil
	}
	logID := b.own.LogID
	first := b.wrote.IsZero()
	b.mu.Unlock()
	if first {
		if err := b.bequeath(ctx, logID); err != nil {
			b.result(ctx, 0, err)
			return err
		}
	}
	b.mu.Lock()
	b.own.Sequence++
	b.own.Seen = time.Now().UTC()
	b.hurry = false
	n := b.own
	n.Evidence.stopped = b.stopped
	n.Evidence.addresses = b.address
	n.Evidence.config = b.digests
	n.Evidence.facts = b.facts
	b.mu.Unlock()
	n.Evidence.unknown = nil // those of the previous process, which nothing would update
	data, shown, err := b.encode(&n)
	if err != nil {
		return fmt.Errorf("writing this replica's status record: %w", err)
	}
	if err = b.put(ctx, b.config.Replica, data); err == nil {
		b.mu.Lock()
		if shown.Acknowledged != b.written.Acknowledged || !shown.Evidence.sameLaggards(&b.written.Evidence) {
			b.changed.Notify()
		}
		// jitter lets two processes with one name detect each other
		b.stored = &n
		b.written = *shown
		b.wrote = time.Now()
		b.heartbeat = HeartbeatInterval - random.N(HeartbeatInterval/10)
		b.raw = data
		// Time without writes is saved up, so that up to writeBurst pressing writes may follow without a pause.
		unused := min(max(b.wrote.Sub(b.paced), 0), writeBurst*writeEvery)
		b.paced = b.wrote.Add(writeEvery - unused)
		b.announced.Store(int64(seconds(n.Evidence.MaxNotAfter)))
		b.mu.Unlock()
	}
	b.result(ctx, 0, err)
	return err
}

// encode returns a record's bytes and the record that they hold, with the evidence trimmed to fit.
func (b *Store) encode(n *Record) (data []byte, shown *Record, err error) {
	limit := store.StatusRecordLimit(b.config.Store)
	if data, err = n.encode(b.config.Sealer, b.config.Domain); err != nil || len(data) <= limit {
		return data, n, err
	}
	trimmed := *n
	withoutEvidence := *n
	withoutEvidence.Evidence = Evidence{}
	if data, err = withoutEvidence.encode(b.config.Sealer, b.config.Domain); err != nil {
		return nil, nil, err
	}
	trimmed.Evidence = n.Evidence.trim(limit - len(data))
	data, err = trimmed.encode(b.config.Sealer, b.config.Domain)
	return data, &trimmed, err
}

// downAfter is how long a failure is only a warning, because a brief store outage needs no action.
const downAfter = 5 * time.Minute

// result records the outcome of a write (0) or a read (1). It ignores canceled calls.
func (b *Store) result(ctx context.Context, which int, err error) {
	if errors.Is(ctx.Err(), context.Canceled) {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	before := errors.Join(b.failing[:]...)
	b.failing[which] = err
	after := errors.Join(b.failing[:]...)
	switch {
	case after != nil && before == nil:
		b.since = time.Now()
		b.loud = false
		b.config.Logger.Warn("cannot exchange replica status records; retrying", "reason", after.Error())
	case after != nil && !b.loud && time.Since(b.since) > downAfter:
		b.loud = true
		b.config.Logger.Error("still cannot exchange replica status records; retrying",
			"since", b.since.UTC(), "reason", after.Error())
	case after == nil && before != nil:
		b.config.Logger.Info("replica status exchange recovered")
	}
}

// Run writes this replica's record and reads the others until ctx is canceled, and then writes a last time.
func (b *Store) Run(ctx context.Context) error {
	retry := backoff.Backoff{Initial: writeEvery, Max: maxBackoff}
	var notBefore time.Time // after a failure
	task.Loop{Wake: b.wake}.RunTimed(ctx, func(ctx context.Context) (time.Duration, error) {
		now := time.Now()
		if now.Before(notBefore) {
			return notBefore.Sub(now), nil
		}
		if err := b.exchange(ctx, now); err != nil {
			wait := retry.Next()
			notBefore = now.Add(wait)
			return backoff.Jitter(wait, 0.5), err
		}
		retry.Reset()
		return max(time.Until(clock.Earlier(b.due(now))), time.Millisecond), nil
	})
	b.writeLast(ctx)
	return nil
}

// exchange makes the read and the write that are due.
func (b *Store) exchange(ctx context.Context, now time.Time) (err error) {
	write, read := b.due(now)
	if !read.After(now) || !write.After(now) { // first, so that a twin's record is seen before it is overwritten
		if err = b.Read(ctx); err == nil {
			err = b.mend(ctx)
		}
	}
	if !write.After(now) {
		err = errors.Join(err, b.write(ctx, true))
	}
	return err
}

// writeLast records that this replica has stopped.
func (b *Store) writeLast(ctx context.Context) {
	b.mu.Lock()
	complete := b.last
	b.stopped = "yes"
	b.mu.Unlock()
	if complete != nil {
		complete()
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
	defer cancel()
	_ = b.write(ctx, true) // the next start writes what this does not
}

// pressing reports whether the rotation of a compromised key waits for the next write, because a phase has begun or a
// gate may pass. Other rotations keep to writeEvery, which leaves an admin time to follow them. Caller holds mu.
func (b *Store) pressing() bool {
	goal := b.own.Evidence.Goal
	if !goal.Compromised || b.stored == nil {
		return false
	}
	return b.hurry || !b.stored.Evidence.Goal.Compromised || !goal.Equal(b.stored.Evidence.Goal)
}

// due returns when to write and when to read next.
func (b *Store) due(now time.Time) (write, read time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case !b.ready:
		write = now.Add(time.Hour) // Own wakes us
	case b.pressing():
		write = b.paced
	case b.stored == nil || !b.own.sameEssentials(b.stored):
		write = b.wrote.Add(writeEvery) // long ago, before the first
	case b.hurry || clock.Jumped(b.wrote, now): // the others compare their clocks with the record's time
		write = b.wrote.Add(writeEvery)
	case !b.own.Evidence.sameLaggards(&b.stored.Evidence):
		write = b.wrote.Add(evidenceEvery)
	// A new checkpoint is written early only if other replicas exist and the record is small. Otherwise it goes with
	// the next heartbeat.
	case b.own.Checkpoint != b.stored.Checkpoint && len(b.list) > 0 && len(b.own.Revoked) < 1000:
		write = b.wrote.Add(checkpointEvery)
	default:
		write = b.wrote.Add(b.heartbeat)
	}
	if read = b.read.Add(readEvery); b.read.IsZero() {
		read = now
	} else if b.news {
		read = b.read.Add(readApart)
	}
	return write, read
}
