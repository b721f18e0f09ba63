package consumers

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/strictjson"
	"github.com/chancery-project/chancery/internal/sys"
)

// This file loads and stores the table. Concurrent callers share one write, which is called a batch.

// format is the version of the file format.
const format = 1

// maxFile limits the file's size. A table of maxConsumers with two SVIDs each fits.
const maxFile = 32 << 20

// content is the file's JSON structure.
type content struct {
	Format int      `json:"format"`
	Agent  hexBytes `json:"agent"`
	Rows   []row    `json:"rows"`
}

// Open loads a table, or creates one if the file is missing or unreadable. A new table has a new agent ID, so rotations
// keep waiting for the old table's SVIDs to expire. A wrong path or permission is an error, and a faulty
// disk is not.
func Open(c Config) (*Table, error) {
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	t := &Table{
		file: c.File, logger: c.Logger, opened: time.Now(), rows: newRowSet(bootID()),
		writers: writersFile{path: c.File + ".writers", logger: c.Logger},
	}
	var err error
	t.lock, err = hold(c.File + ".lock")
	if err != nil {
		return nil, err
	}
	data, err := readFile(c.File)
	if err == nil {
		err = t.load(data)
	}
	if err == nil {
		t.followers.byKey, t.dead = t.writers.load(t.rows.withSVIDs())
		t.prune(t.now())
		return t, nil
	}
	t.rows = newRowSet(t.rows.boot)
	if _, err := rand.Read(t.id[:]); err != nil {
		return nil, err
	}
	if errors.Is(err, fs.ErrNotExist) {
		c.Logger.Info(
			"creating a new consumer table; consumers reported from any earlier table count until their SVIDs "+
				"expire", "file", c.File, "agent", fmt.Sprintf("%x", t.id))
	} else {
		c.Logger.Error(
			"consumer table is unreadable; creating a new one, so rotations wait until the SVIDs already served "+
				"expire",
			"file", c.File, "agent", fmt.Sprintf("%x", t.id), "reason", err.Error())
	}
	t.mu.Lock()
	b := t.scheduleWrite()
	t.mu.Unlock()
	<-b.done
	if b.err != nil && !durable.Faulty(b.err) {
		return nil, errors.Join(b.err, t.Close())
	}
	return t, nil
}

// hold locks the file against other processes. The kernel releases the lock when the process exits.
func hold(path string) (*os.File, error) {
	f, err := durable.Lock(path, 0)
	if errors.Is(err, sys.ErrLocked) {
		return nil, fmt.Errorf("consumer table: %s is locked by another agent (%w); give each agent its own file",
			path, sys.ErrLocked)
	} else if err != nil {
		return nil, fmt.Errorf("consumer table: %w", err)
	}
	return f, nil
}

func readFile(path string) ([]byte, error) { return strictjson.Read(path, maxFile) }

// load parses and validates a file.
func (t *Table) load(data []byte) error {
	var c content
	if err := strictjson.Unmarshal(data, &c); err != nil {
		return err
	}
	switch {
	case c.Format != format:
		return fmt.Errorf("unsupported format %d; this version reads format %d", c.Format, format)
	case len(c.Agent) != len(t.id):
		return fmt.Errorf("agent ID has %d bytes; expected %d", len(c.Agent), len(t.id))
	case len(c.Rows) > 2*maxConsumers:
		return fmt.Errorf("too many rows (%d)", len(c.Rows))
	}
	copy(t.id[:], c.Agent)
	for i := range c.Rows {
		r := &c.Rows[i]
		if err := r.check(); err != nil {
			return fmt.Errorf("row %d: %w", i, err)
		}
		for j := range r.SVIDs {
			r.SVIDs[j].expiry = t.now().up + time.Until(r.SVIDs[j].NotAfter)
		}
		if !t.rows.restore(*r) {
			return fmt.Errorf("row %d duplicates the process of an earlier row", i)
		}
	}
	return nil
}

// scheduleWrite schedules a write unless one is pending, and returns it. It will include everything now in the table.
// mu is held.
func (t *Table) scheduleWrite() *batch {
	if t.next == nil {
		t.next = &batch{done: make(chan struct{})}
	}
	if t.last == nil {
		go t.write()
	}
	t.last = t.next
	return t.next
}

// write runs while any write is pending. Callers that arrive during a write share the next one.
func (t *Table) write() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for t.next != nil {
		b := t.next
		t.next = nil
		data, err := t.encode()
		entered := t.progress.entered
		writers := encodeWriters(t.rows.withSVIDs(), t.followers.byKey, t.dead)
		t.dirty = false
		t.followers.dirty = false
		t.mu.Unlock()
		if err == nil {
			err = durable.Bounded(t.file, func() error { return durable.Replace(t.file, data, 0o600) })
		}
		if err == nil {
			t.writers.save(writers)
		}
		t.mu.Lock()
		if err != nil && !t.failing {
			t.logger.Error("cannot write the consumer table; each new SVID now needs a server to record it",
				"file", t.file, "reason", err.Error())
		}
		t.failing = err != nil
		if err != nil {
			b.err = fmt.Errorf("writing the consumer table: %w", err)
			t.dirty = true
		} else {
			t.setStored(entered)
		}
		close(b.done)
	}
	t.last = nil
}

// encode returns the file's content. mu is held.
func (t *Table) encode() ([]byte, error) {
	c := content{Format: format, Agent: t.id[:], Rows: []row{}}
	for _, one := range t.rows.withSVIDs() {
		c.Rows = append(c.Rows, one.row)
	}
	data, err := json.Marshal(&c)
	if err == nil && len(data) > maxFile {
		err = fmt.Errorf("file would be %d bytes; the limit is %d", len(data), maxFile)
	}
	return data, err
}

// bootID returns the kernel's boot ID. If it is unavailable, the result is empty and no stored row is matched to a
// running process.
func bootID() string {
	data, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil || len(data) > 2*maxNode {
		return ""
	}
	return strings.TrimSpace(string(data))
}

// batch is a write that callers wait for.
type batch struct {
	done chan struct{}
	err  error // valid once done is closed
}
