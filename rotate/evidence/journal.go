package evidence

import (
	"bufio"
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/infile"
)

const (
	journalContext = "chancery consumer journal, format 1\x00"
	maxJournal     = 1 << 30
	newSuffix      = ".new"
	// A line is held in memory until it is authenticated. A stored journal may have all records in one line.
	maxJournalLine = 48 << 20
	recordsPerLine = 1000
	// journalSlack is how far a record reaches beyond its certificate's expiry. A node agent that renews many SVIDs
	// then costs one write in that time.
	journalSlack = 30 * time.Second
	// compactAbove is how much the journal may grow beyond twice its compacted size.
	compactAbove = 1 << 20
	// repairEvery is how often a journal that could not be written is created again.
	repairEvery = time.Minute
)

// journal is the write-ahead log of the consumers that were issued a certificate. Each line is a MAC in hex, a space,
// and a JSON array of records. A nil journal records nothing.
type journal struct {
	file    string
	sealer  *keys.Sealer
	logger  *slog.Logger
	entries func(to []journalRecord, shard int) []journalRecord // appends the current consumers, for compaction

	mu       sync.Mutex // guards this group; taken last
	pending  []journalRecord
	sequence uint64   // of the last record
	covered  coverage // the last coverage that was queued
	unlisted uint64   // sequence of the record that last extended covered.Unlisted

	synced atomic.Uint64 // sequence up to which records are on disk
	stale  atomic.Bool   // the file lacks records, and could not be removed

	writing         sync.Mutex // held while the file is written, and guards the rest; taken before a shard's lock
	size, compacted int        // of the file in bytes: now, and after the last compaction
	failed          time.Time  // when a write failed; zero while the file is complete
	compacting      bool
	tail            []journalRecord // flushed while compacting
}

// coverage identifies the server processes whose consumers are all in a set of entries.
type coverage struct {
	// Instances identify processes, as in status records. The entries are complete only if one of these wrote the
	// replica's last record; otherwise another process may have signed since.
	Instances []uint64  `json:",omitempty"`
	Unlisted  time.Time `json:",omitzero"` // last expiry of a certificate whose holder has no entry
}

// journalRecord is a new coverage, a holder, the release of a consumer, or certificates of a consumer.
type journalRecord struct {
	Coverage *coverage         `json:",omitempty"`
	Holder   *delivered.Holder `json:",omitempty"`

	Consumer uint64 `json:",omitempty"`
	Released bool   `json:",omitempty"`

	Given    []savedLeaf `json:",omitempty"`
	Name     string      `json:",omitempty"`
	Pod      uint64      `json:",omitempty"`
	Agent    bool        `json:",omitempty"`
	StandIn  bool        `json:",omitempty"`
	Identity string      `json:",omitempty"`
	Origin   Origin      `json:",omitzero"`
	Client   *Client     `json:",omitempty"`
}

// add queues a record and returns its sequence number. The caller holds mu.
func (j *journal) add(r journalRecord) uint64 {
	j.pending = append(j.pending, r)
	j.sequence++
	return j.sequence
}

// addCertificate returns the sequence number that must be synced before a certificate is delivered. The caller holds the
// entry's shard.
func (j *journal) addCertificate(consumer uint64, e *entry, x Leaf) uint64 {
	if j == nil {
		return 0
	}
	if e.journaled.issuer != x.key() || int64(e.journaled.until) < x.NotAfter.Unix() {
		e.journaled = leaf{x.key(), uint32(x.NotAfter.Add(journalSlack).Unix()), time.Now().UnixMilli()}
		j.mu.Lock()
		defer j.mu.Unlock()
		e.sequence = j.add(e.journalRecord(consumer, []leaf{e.journaled}))
	}
	return e.sequence
}

// addUnlisted records the expiry of a certificate whose consumer has no entry. It returns the sequence number that must
// be synced before the certificate is delivered.
func (j *journal) addUnlisted(notAfter time.Time) uint64 {
	if j == nil {
		return 0
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.covered.Unlisted.Before(notAfter) {
		j.covered.Unlisted = notAfter.Add(journalSlack)
		j.unlisted = j.add(journalRecord{Coverage: new(j.covered)})
	}
	return j.unlisted
}

// addRelease queues the release of a consumer. If a crash loses it, the consumer counts until its certificates expire.
func (j *journal) addRelease(consumer uint64) {
	j.queue(journalRecord{Consumer: consumer, Released: true})
}

// addHolder queues the last known state of an agent's workloads.
func (j *journal) addHolder(h *delivered.Holder) { j.queue(journalRecord{Holder: h}) }

// queue adds a record that no caller waits for.
func (j *journal) queue(r journalRecord) {
	if j == nil {
		return
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.add(r)
}

// cover records for which processes the journal is complete.
func (j *journal) cover(c coverage) {
	if j == nil {
		return
	}
	j.mu.Lock()
	c.Unlisted = clock.Later(c.Unlisted, j.covered.Unlisted)
	j.covered = c
	j.unlisted = j.add(journalRecord{Coverage: &c})
	sequence := j.unlisted
	j.mu.Unlock()
	j.sync(sequence)
}

// sync returns once the records up to a sequence number are on disk, in one write with those of concurrent callers. A
// failure does not stop issuance: the journal is removed, so that the next process waits for unknown consumers. sync
// returns false if that failed too.
func (j *journal) sync(sequence uint64) bool {
	if j == nil {
		return true
	}
	if j.synced.Load() < sequence {
		j.writing.Lock()
		defer j.writing.Unlock()
		if j.synced.Load() < sequence {
			j.flush()
		}
	}
	return !j.stale.Load()
}

// flush appends the pending records. The caller holds writing.
func (j *journal) flush() {
	j.mu.Lock()
	records := j.pending
	sequence := j.sequence
	j.pending = nil
	j.mu.Unlock()
	if j.compacting {
		j.tail = append(j.tail, records...)
	}
	if len(records) > 0 && j.failed.IsZero() {
		j.check(j.append(records))
	}
	j.synced.Store(sequence)
}

// append adds records to the end of the file, and syncs it.
func (j *journal) append(records []journalRecord) error {
	f, err := durable.OpenFile(j.file, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := j.encode(records, f, &j.size); err != nil {
		return err
	}
	return f.SyncData()
}

// maintain writes the records that no caller waits for, and compacts or repairs the file when that is due.
func (j *journal) maintain() {
	if j == nil {
		return
	}
	j.writing.Lock()
	defer j.writing.Unlock()
	j.flush()
	compactionDue := j.failed.IsZero() && j.size > 2*j.compacted+compactAbove
	repairDue := !j.failed.IsZero() && time.Since(j.failed) >= repairEvery
	if compactionDue || repairDue {
		j.compact()
	}
}

// compact replaces the file with the current consumers. Records that are added meanwhile follow them, and applying
// those again is harmless. The caller holds writing, which is released while the bulk is written, so that issuance
// goes on.
func (j *journal) compact() {
	j.compacting = true
	j.writing.Unlock()
	next, err := j.writeEntries()
	j.writing.Lock()
	j.mu.Lock()
	tail := append(j.tail, journalRecord{Coverage: new(j.covered)})
	j.mu.Unlock()
	j.compacting = false
	j.tail = nil
	if err == nil {
		err = errors.Join(j.write(next, tail), next.file.Close())
	}
	if err == nil {
		err = durable.RenameFile(j.file+newSuffix, j.file)
	}
	if err == nil {
		err = durable.SyncDirectory(filepath.Dir(j.file))
	} else {
		durable.RemoveFile(j.file + newSuffix)
	}
	j.size = next.size
	j.compacted = next.size
	j.check(err)
}

// replacement is the file that a compaction writes.
type replacement struct {
	file *durable.File
	size int
}

// writeEntries writes the current consumers to a new file. It closes the file if that fails.
func (j *journal) writeEntries() (*replacement, error) {
	next := new(replacement)
	err := durable.RemoveFile(j.file + newSuffix)
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		next.file, err = durable.OpenFile(j.file+newSuffix, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	}
	if err != nil {
		return next, err
	}
	var records []journalRecord
	for shard := 0; shard < shards && err == nil; shard++ {
		records = j.entries(records, shard)
		if len(records) >= recordsPerLine || (shard == shards-1 && len(records) > 0) {
			err = j.write(next, records)
			records = records[:0]
		}
	}
	if err != nil {
		next.file.Close()
	}
	return next, err
}

func (j *journal) write(to *replacement, records []journalRecord) error {
	if err := j.encode(records, to.file, &to.size); err != nil {
		return err
	}
	return to.file.Sync()
}

// check records the result of a write. After a failure it removes the file, so that the next process does not take it
// for complete. The caller holds writing.
func (j *journal) check(err error) {
	if err == nil {
		j.failed = time.Time{}
		j.stale.Store(false)
		return
	}
	if j.failed.IsZero() {
		j.logger.Warn("cannot write the consumer journal; after a crash, rotations wait until certificates expire",
			"file", j.file, "reason", err.Error())
	}
	j.failed = time.Now()
	err = durable.RemoveFile(j.file)
	j.stale.Store(err != nil && !errors.Is(err, fs.ErrNotExist))
}

// encode writes at least one line, and adds their length to written. It reuses its buffers, because a fleet that
// reconnects brings many records.
func (j *journal) encode(records []journalRecord, to io.Writer, written *int) error {
	var line []byte
	var signed bytes.Buffer
	encoder := json.NewEncoder(&signed)
	for {
		signed.Reset()
		signed.WriteString(journalContext + "[")
		for size := 0; len(records) > 0 && size < recordsPerLine; records = records[1:] {
			if size > 0 {
				signed.WriteByte(',')
			}
			size += 1 + weight(records[0].Holder)
			if err := encoder.Encode(&records[0]); err != nil {
				return err
			}
			signed.Truncate(signed.Len() - 1) // the encoder's newline
		}
		signed.WriteByte(']')
		line = append(hex.AppendEncode(line[:0], j.sealer.MAC(signed.Bytes())), ' ')
		line = append(append(line, signed.Bytes()[len(journalContext):]...), '\n')
		*written += len(line)
		if _, err := to.Write(line); err != nil || len(records) == 0 {
			return err
		}
	}
}

// read passes the records of each line to apply. A crash can tear only the last line, whose certificates were not
// delivered.
func (j *journal) read(apply func([]journalRecord)) error {
	info, err := os.Stat(j.file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case info.Size() > maxJournal:
		return fmt.Errorf("it is larger than %d bytes", maxJournal)
	}
	f, err := infile.OpenRegular(j.file)
	if err != nil {
		return err
	}
	defer f.Close()
	lines := bufio.NewScanner(f)
	lines.Buffer(make([]byte, min(info.Size()+1, maxJournalLine)), maxJournalLine)
	lines.Split(func(data []byte, _ bool) (int, []byte, error) { // only complete lines
		if line, _, complete := bytes.Cut(data, []byte("\n")); complete {
			return len(line) + 1, line, nil
		}
		return 0, nil, nil
	})
	n := 1
	for ; lines.Scan(); n++ {
		encoded, body, _ := bytes.Cut(lines.Bytes(), []byte(" "))
		mac, err := hex.AppendDecode(nil, encoded)
		if err != nil || !j.sealer.CheckMAC(append([]byte(journalContext), body...), mac) {
			return fmt.Errorf("line %d is damaged, or was written with another sealing key", n)
		}
		var records []journalRecord
		if err := json.Unmarshal(body, &records); err != nil {
			return fmt.Errorf("line %d: %w", n, err)
		}
		apply(records)
	}
	if err := lines.Err(); err != nil {
		return fmt.Errorf("line %d: %w", n, err)
	}
	return nil
}
