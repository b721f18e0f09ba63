package evidence

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"time"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/infile"
)

const (
	snapshotContext = "consumers of a server, format 1"
	maxSnapshot     = 64 << 20
)

// snapshot is the ledger of a process that has stopped signing. It is complete only if that process also wrote the
// replica's last status record. After a crash there is none, and the journal takes its place.
type snapshot struct {
	Instance uint64    // identifies the process, as in its status records
	Unlisted time.Time // when the last certificate expires whose holder is not in Entries
	Entries  map[uint64]savedEntry
	Failed   map[string]failedAttempt `json:",omitempty"`
	Refused  map[uint64]failedAttempt `json:",omitempty"`
	Holders  []*delivered.Holder      `json:",omitempty"`
}

// snapshotFile saves the ledger when the server stops, and loads it at the next start.
type snapshotFile struct {
	path     string // see Config.File
	sealer   *keys.Sealer
	logger   *slog.Logger
	table    *table
	lockouts *Lockouts
}

// save writes the snapshot of a process. Nothing may be signed meanwhile.
func (f *snapshotFile) save(instance uint64, unlisted, now time.Time) error {
	s := snapshot{Instance: instance, Unlisted: unlisted, Entries: map[uint64]savedEntry{}}
	s.Failed, s.Refused = f.lockouts.saved()
	encode := f.encodeWhole
	size := int(f.table.count.Load())
	var holders shardHolders
	for i := range holders {
		holders[i] = f.table.storedHolders(i)
		size += collect.Sum(holders[i], weight)
	}
	if size > maxSinglePartEntries {
		encode = f.encodeParts
	}
	data, err := encode(&s, &holders, now)
	if err != nil {
		return err
	}
	return durable.Replace(f.path, data, 0o600)
}

// shardHolders has the stored holders of each shard.
type shardHolders [shards][]*delivered.Holder

// encodeWhole encodes a small ledger as one sealed JSON document. A large one uses encodeParts.
func (f *snapshotFile) encodeWhole(s *snapshot, holders *shardHolders, now time.Time) ([]byte, error) {
	for i := range f.table.shards {
		f.saveShard(i, holders[i], s, now)
	}
	data, err := json.Marshal(s)
	return f.sealer.Seal(data, snapshotContext), err
}

// saveShard adds a shard's entries and holders to a snapshot.
func (f *snapshotFile) saveShard(i int, holders []*delivered.Holder, to *snapshot, now time.Time) {
	f.table.shards[i].each(func(consumer uint64, e *entry) { to.Entries[consumer] = saveEntry(e, now) })
	to.Holders = append(to.Holders, holders...)
}

// restore loads the snapshot, if there is one, before the ledger is used.
func (f *snapshotFile) restore() (_ coverage, found bool) {
	s, entries, err := f.takeSnapshot()
	if err != nil {
		f.logger.Warn("cannot load the saved consumers; rotations may wait until their certificates expire",
			"file", f.path, "reason", err.Error())
	}
	if s == nil || err != nil {
		return coverage{}, false
	}
	for consumer, e := range entries {
		f.table.shard(consumer).all[consumer] = e
	}
	f.table.count.Store(int64(len(entries)))
	for _, h := range s.Holders {
		f.table.absent.put(h)
	}
	f.lockouts.load(s.Failed, s.Refused)
	return coverage{Instances: []uint64{s.Instance}, Unlisted: s.Unlisted}, true
}

// takeSnapshot reads the file and empties it. Otherwise, if this process signed and crashed before writing its first
// status record, the next one would consider the snapshot complete.
func (f *snapshotFile) takeSnapshot() (*snapshot, map[uint64]*entry, error) {
	info, err := os.Stat(f.path)
	switch {
	case errors.Is(err, fs.ErrNotExist) || (err == nil && info.Size() == 0):
		return nil, nil, nil
	case err != nil:
		return nil, nil, err
	case info.Size() > maxSnapshot:
		return nil, nil, fmt.Errorf("it is larger than %d bytes", maxSnapshot)
	}
	sealed, err := infile.Read(f.path, maxSnapshot)
	if err := errors.Join(err, durable.Replace(f.path, nil, 0o600)); err != nil {
		return nil, nil, err
	}
	return f.decodeSnapshot(sealed)
}
