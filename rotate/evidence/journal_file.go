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
	"os"
	"path/filepath"
	"time"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/infile"
)

// This file writes, compacts and reads the journal's file.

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
	j.recordResult(err)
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

// recordResult records the result of a write. After a failure it removes the file, so that the next process does not
// take it for complete. The caller holds writing.
func (j *journal) recordResult(err error) {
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
