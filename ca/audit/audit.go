package audit

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/serials"
	"github.com/chancery-project/chancery/internal/durable"
)

// Log is an open audit log. All methods are safe for concurrent use.
type Log struct {
	path   string
	mirror func([]Record) error // nil for none; set before the first record
	copy   io.Writer            // gets each line too; nil for none; set before the first record

	keeps  bool        // the .admin and .starts files are kept; see KeepHistory
	behind atomic.Bool // a write to one of those two files has failed

	serials *serials.Sequence // see UseSerialKey; nil for random ones

	mu       sync.Mutex // guards all up to closed
	pending  *batch
	writing  *batch // taken from pending by flush; nil before the first
	flushing bool
	reject   func(Record) error // see Restrict
	closed   bool
	closing  chan struct{} // closed with closed, to end waits
	begun    time.Time     // of the commit in progress; zero if there is none
	failed   error         // of the last commit

	io   sync.Mutex    // guards file; held while writing
	file *durable.File // nil after a failure
}

// batch is a group of lines that are committed together.
type batch struct {
	*buffers               // nil while the batch is empty, and after its commit
	certs    int           // bytes of the certificates in copies
	urgent   chan struct{} // closed once a caller waits for the commit
	waiters  int           // callers that wait for the commit
	done     chan struct{} // closed after the commit
	err      error         // set before done is closed
}

// buffers hold the contents of a batch.
type buffers struct {
	lines  []byte
	copies []Record // of the lines, for the mirror; empty without one
}

// spares lets a busy log reuse its buffers, and the garbage collector free those of an idle one.
var spares = sync.Pool{New: func() any { return new(buffers) }}

const (
	// commitSpacing is the minimum time between syncs. Under load it merges several syncs, which cost the same whatever
	// their size.
	commitSpacing = time.Millisecond
	// While callers overlap, the spacing is busyFactor times the duration of a commit, up to busySpacing. A sync costs
	// as much CPU as a certificate, so one every millisecond would take a fifth of two cores.
	busyFactor, busySpacing = 4, 3 * time.Millisecond
	// asyncDelay is how long a record from AppendAsync may wait to share a commit.
	asyncDelay = 5 * time.Millisecond
	// hangs is how long a commit may take before the log counts as failed.
	hangs = 5 * time.Second
)

// maxSpare bounds the lines of the buffers that are reused.
const maxSpare = 1 << 20

// maxPending bounds the memory of the lines and certificates that wait for a slow disk. It keeps a batch within one
// write of the issuance log, also with ML-DSA certificates, which are 20 times as large as their lines.
const maxPending = 16 << 20

// Open opens or creates the log at path with mode 0600. It terminates a line that a crash truncated, so that only that
// line fails to parse.
func Open(path string) (*Log, error) {
	l := &Log{path: path, pending: newBatch(), closing: make(chan struct{})}
	if err := l.open(); err != nil {
		return nil, err
	}
	return l, nil
}

func newBatch() *batch { return &batch{done: make(chan struct{}), urgent: make(chan struct{})} }

// Mirror also sends every batch to a second log, in order. Append returns once both logs have the record, and fails if
// either fails. Call it before the first record.
func (l *Log) Mirror(write func([]Record) error) { l.mirror = write }

// CopyTo also writes every line to w, once it is durable. w must not block, and its errors are ignored. Call CopyTo
// before the first record.
func (l *Log) CopyTo(w io.Writer) { l.copy = w }

// Restrict makes Append and AppendAsync fail for the records that reject returns an error for. Nil accepts all again.
func (l *Log) Restrict(reject func(Record) error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reject = reject
}

// Append writes a record and returns once it is durable. After an error the line may or may not be in the file, and the
// caller must not perform the action that it announces.
func (l *Log) Append(r Record) error { return l.AppendAll([]Record{r}) }

// AppendAll is Append for several records, which share one commit. It may modify them.
func (l *Log) AppendAll(records []Record) error {
	if len(records) == 0 {
		return nil
	}
	b, err := l.add(records, true)
	if err != nil {
		return err
	}
	<-b.done
	return b.err
}

// AppendAsync queues a record for the next commit and does not wait. A crash of the process before that commit loses
// it, so it is for results only, whose intent is durable.
func (l *Log) AppendAsync(r Record) error {
	_, err := l.add([]Record{r}, false)
	return err
}

// add puts records into the pending batch, starts flush if it is not running, and returns the batch. urgent is set if
// the caller will wait for the commit.
func (l *Log) add(records []Record, urgent bool) (*batch, error) {
	for i := range records {
		r := &records[i]
		if r.Time.IsZero() {
			r.Time = time.Now()
		}
		r.Time = r.Time.UTC()
		r.bound()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return nil, errors.New("audit log is closed")
	}
	for i := 0; l.reject != nil && i < len(records); i++ {
		if err := l.reject(records[i]); err != nil {
			return nil, err
		}
	}
	b := l.pending
	if b.buffers == nil {
		b.buffers = spares.Get().(*buffers)
	}
	if size := len(b.lines) + b.certs; size > maxPending {
		return nil, fmt.Errorf("audit log %s: write queue is full (%d bytes)", l.path, size)
	}
	for i := range records {
		b.lines = append(records[i].AppendJSON(b.lines), '\n')
	}
	if l.mirror != nil {
		b.copies = append(b.copies, records...)
		for i := range records {
			b.certs += len(records[i].Certificate)
		}
	}
	if urgent {
		b.waiters++
		if b.waiters == 1 {
			close(b.urgent)
		}
	}
	if !l.flushing {
		l.flushing = true
		go l.flush() // ends as soon as nothing is pending
	}
	return b, nil
}

// flush commits batch after batch until none is pending.
func (l *Log) flush() {
	for {
		l.mu.Lock()
		b := l.pending
		l.mu.Unlock()
		l.pause(asyncDelay, b.urgent) // a batch that a caller waits for is committed at once
		l.mu.Lock()
		l.writing = b
		l.pending = newBatch()
		l.mu.Unlock()
		begun := time.Now()
		b.err = l.commit(b)
		close(b.done)
		b.recycle()
		if l.rest(begun, b) {
			return
		}
	}
}

// recycle gives up the buffers of a committed batch.
func (b *batch) recycle() {
	if cap(b.lines) <= maxSpare {
		clear(b.copies)
		b.lines = b.lines[:0]
		b.copies = b.copies[:0]
		spares.Put(b.buffers)
	}
	b.buffers = nil
}

// pause waits for a time, unless the log or interrupt, which may be nil, is closed first.
func (l *Log) pause(d time.Duration, interrupt <-chan struct{}) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-interrupt:
	case <-timer.C:
	case <-l.closing:
	}
}

// rest keeps the spacing between commits, and reports whether nothing is pending after it; then flush must return.
// written is the last batch.
func (l *Log) rest(begun time.Time, written *batch) (idle bool) {
	took := time.Since(begun)
	spacing := commitSpacing
	l.mu.Lock()
	if written.waiters > 1 || (written.waiters == 1 && l.pending.waiters > 1) {
		spacing = max(spacing, min(busyFactor*took, busySpacing))
	}
	l.mu.Unlock()
	l.pause(spacing-took, nil)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.flushing = l.pending.buffers != nil
	return !l.flushing
}

// commit mirrors, writes and syncs a batch. A crash may leave any prefix of the lines in the file. Those were never
// confirmed, so nothing was signed for them.
func (l *Log) commit(b *batch) error {
	l.mu.Lock()
	l.begun = time.Now()
	l.mu.Unlock()
	var err error
	if len(b.copies) > 0 {
		err = l.mirror(b.copies)
	}
	err = errors.Join(l.write(b.lines), err)
	l.mu.Lock()
	l.begun = time.Time{}
	l.failed = err
	l.mu.Unlock()
	return err
}

// write appends lines to the file and syncs it. After a failure, the next call opens the file again.
func (l *Log) write(lines []byte) error {
	l.io.Lock()
	defer l.io.Unlock()
	if l.file == nil {
		if err := l.open(); err != nil {
			return err
		}
	}
	if l.keeps {
		l.keep(lines)
	}
	if err := writeLines(l.file, lines); err != nil {
		// The state of the page cache after a failed sync is not known: go on only through a fresh descriptor.
		l.file.Close()
		l.file = nil
		return fmt.Errorf("writing audit log %s: %w", l.path, err)
	}
	if l.copy != nil {
		_, _ = l.copy.Write(lines)
	}
	return nil
}

// open opens the file. Caller holds io, or is the only user.
func (l *Log) open() (err error) {
	l.file, err = openLines(l.path)
	return err
}

// openLines opens a file for appending, and ends a torn last line.
func openLines(path string) (*durable.File, error) {
	f, err := durable.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, fmt.Errorf("opening audit log: %w", err)
	}
	torn, err := endsTorn(f)
	if err == nil && torn {
		_, err = f.Write([]byte{'\n'})
	}
	if err == nil {
		err = durable.SyncDirectory(filepath.Dir(path)) // the file's name must survive a crash as its lines do
	}
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("opening audit log %s: %w", path, err)
	}
	return f, nil
}

// endsTorn reports whether the last line is incomplete. It returns an error if the file is not an audit log, for
// example a key file.
func endsTorn(f *durable.File) (bool, error) {
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() || info.Size() == 0 {
		return false, err
	}
	var first, last [1]byte
	if _, err := f.ReadAt(first[:], 0); err != nil && !errors.Is(err, io.EOF) {
		return false, err
	}
	if !strings.ContainsRune("{\n\x00", rune(first[0])) { // a machine crash can leave zeros
		return false, errors.New("the file is not an audit log, and appending would corrupt it; choose another path")
	}
	if _, err := f.ReadAt(last[:], info.Size()-1); err != nil && !errors.Is(err, io.EOF) {
		return false, err
	}
	return last[0] != '\n', nil
}

// Err returns why records cannot be written: the last commit failed, or the one under way hangs. A server whose log
// fails is not ready. Err does not wait for the disk.
func (l *Log) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.failed == nil && !l.begun.IsZero() && time.Since(l.begun) > hangs {
		return fmt.Errorf("writing audit log %s: the disk has not responded for %s",
			l.path, time.Since(l.begun).Round(time.Second))
	}
	return l.failed
}

// Moved reports whether the open file is no longer at the log's path, as after a rotation without Reopen. It returns
// false during a write.
func (l *Log) Moved() bool {
	if !l.io.TryLock() {
		return false
	}
	defer l.io.Unlock()
	if l.file == nil {
		return false // the next commit opens the path
	}
	ours, err := l.file.Stat()
	if err != nil {
		return false
	}
	there, err := os.Stat(l.path)
	return errors.Is(err, fs.ErrNotExist) || (err == nil && !os.SameFile(ours, there))
}

// Reopen opens the path again, after a tool like logrotate has moved the file away.
func (l *Log) Reopen() {
	l.io.Lock()
	defer l.io.Unlock()
	if l.file != nil {
		l.file.Close()
		_ = l.open() // the next commit repeats it, and reports an error
	}
}

// Close commits pending records and closes the file; later calls of Append and AppendAsync fail. It returns the error
// of the last commit, which may have had no waiter.
func (l *Log) Close() error {
	l.mu.Lock()
	if !l.closed {
		l.closed = true
		close(l.closing)
	}
	var left []*batch
	if l.flushing && l.writing != nil {
		left = append(left, l.writing)
	}
	if l.flushing && l.pending.buffers != nil {
		left = append(left, l.pending)
	}
	l.mu.Unlock()
	for _, b := range left {
		<-b.done
	}
	err := l.Err()
	l.io.Lock()
	defer l.io.Unlock()
	if l.file == nil {
		return err
	}
	err = errors.Join(err, l.file.Close())
	l.file = nil
	return err
}
