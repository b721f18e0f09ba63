package process

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/chancery-project/chancery/internal/text"
)

const (
	// maxQueuedOutput is how much output may wait for a slow reader.
	maxQueuedOutput = 8 << 20
	// flushTime is how long a stopping process waits for that reader.
	flushTime = 2 * time.Second
)

// brokenPipes is never read. SIGPIPE is caught, because child processes would inherit an ignored signal.
var brokenPipes = make(chan os.Signal, 1)

// LossyWriter passes whole lines to a writer that may block or fail, and never does either itself. Where it has dropped
// lines, it writes a JSON record with their number.
type LossyWriter struct {
	out    io.Writer
	limit  int          // of the queue, in bytes; 0 means maxQueuedOutput
	untold atomic.Int64 // lines that were neither written nor reported in a gap record

	mu       sync.Mutex    // guards the rest
	queue    []byte        // lines that wait for drain
	overflow int64         // lines that were dropped after those in queue
	writing  chan struct{} // closed when drain returns; nil while it does not run
	dropped  int64         // all lines that were dropped
	lastDrop time.Time

	gap int64 // dropped lines that the reader has not been told of; owned by drain
}

// NewLossyWriter returns a writer to out. left is the result of an earlier process's Flush; those lines count as
// dropped. From then on, a closed pipe no longer ends the process.
func NewLossyWriter(out io.Writer, left int64) *LossyWriter {
	signal.Notify(brokenPipes, syscall.SIGPIPE)
	w := &LossyWriter{out: out, gap: left}
	w.untold.Store(left)
	w.countDropped(left)
	return w
}

// Write queues or drops lines.
func (w *LossyWriter) Write(lines []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	n := int64(bytes.Count(lines, []byte("\n")))
	w.untold.Add(n)
	if len(w.queue) < cmp.Or(w.limit, maxQueuedOutput) {
		w.queue = append(w.queue, lines...)
	} else {
		w.overflow += n
		w.countDropped(n)
	}
	if w.writing == nil {
		w.writing = make(chan struct{})
		go w.drain()
	}
	return len(lines), nil
}

// countDropped must be called with mu held.
func (w *LossyWriter) countDropped(n int64) {
	if n > 0 {
		w.dropped += n
		w.lastDrop = time.Now()
	}
}

// drain writes until the queue is empty.
func (w *LossyWriter) drain() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for len(w.queue) > 0 {
		lines := w.queue
		overflow := w.overflow
		w.queue = nil
		w.overflow = 0
		w.mu.Unlock()
		failed := w.writeEach(lines)
		w.gap += overflow
		w.reportGap()
		w.mu.Lock()
		w.countDropped(failed)
	}
	close(w.writing)
	w.writing = nil
}

// writeEach writes each line by itself, because standard output and standard error may be one pipe.
func (w *LossyWriter) writeEach(lines []byte) (failed int64) {
	for line := range bytes.Lines(lines) {
		w.reportGap()
		if _, err := w.out.Write(line); err != nil {
			w.gap++
			failed++
		} else {
			w.untold.Add(-1)
		}
	}
	return failed
}

// reportGap writes the record with the number of dropped lines, if there are any to report.
func (w *LossyWriter) reportGap() {
	if w.gap == 0 {
		return
	}
	if _, err := fmt.Fprintf(w.out, `{"time":%q,"event":"gap","dropped":%d}`+"\n", text.Time(time.Now()), w.gap); err == nil {
		w.untold.Add(-w.gap)
		w.gap = 0
	}
}

// Dropped returns how many lines were dropped, and when the last one was.
func (w *LossyWriter) Dropped() (int64, time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.dropped, w.lastDrop
}

// Flush waits briefly for the queued lines. It returns how many lines were neither written nor reported as dropped.
func (w *LossyWriter) Flush() (left int64) {
	w.await(flushTime)
	return w.untold.Load()
}

// await reports whether the queue has become empty within a time.
func (w *LossyWriter) await(limit time.Duration) bool {
	w.mu.Lock()
	done := w.writing
	w.mu.Unlock()
	if done == nil {
		return true
	}
	select {
	case <-done:
		return true
	case <-time.After(limit):
		return false
	}
}
