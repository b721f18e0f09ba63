package process

import (
	"io"
	"os"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

const (
	// maxQueuedLog fits the memory limit of a sidecar.
	maxQueuedLog = 1 << 20
	// logTimeout is how long a line waits for a reader that has kept up so far.
	logTimeout = 10 * time.Millisecond
)

// logs are the outputs of this process.
var logs []Log

// Log is an output of a long-running command, such as its standard error. A reader that is slow or gone cannot stop the
// command.
type Log struct{ *LossyWriter }

// NewLog returns a Log that writes to out. Call it before the process serves metrics.
func NewLog(out io.Writer) Log {
	l := Log{NewLossyWriter(out, 0)}
	l.limit = maxQueuedLog
	logs = append(logs, l)
	return l
}

// Write queues lines. If the reader has kept up so far, it then waits briefly until they are written, so that a crash
// does not lose the lines that explain it.
func (l Log) Write(lines []byte) (int, error) {
	if l.await(0) {
		defer l.await(logTimeout)
	}
	return l.LossyWriter.Write(lines)
}

// ForChild returns the output for a child process. While the reader keeps up, that is the file itself, because the child
// may leave a daemon that goes on writing.
func (l Log) ForChild() io.Writer {
	if f, ok := l.out.(*os.File); ok && writable(f) {
		return f
	}
	return l
}

// FlushLogs waits briefly for the readers, before the process exits.
func FlushLogs() {
	end := time.Now().Add(flushTime)
	for _, l := range logs {
		l.await(time.Until(end))
	}
}

// droppedLines returns the metric that counts the lines that all Logs have dropped.
func droppedLines() prometheus.Collector {
	return prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "chancery_output_lines_dropped_total",
		Help: "Lines of the process's own log that its reader has missed. Agents export it too.",
	}, func() (sum float64) {
		for _, l := range logs {
			n, _ := l.Dropped()
			sum += float64(n)
		}
		return sum
	})
}
