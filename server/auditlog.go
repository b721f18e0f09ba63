package server

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/internal/text"
)

// retryAuditLog probes a failed audit log by writing to it. A server that is not ready gets no requests, so nothing
// else would show that the disk has space again.
func retryAuditLog(ctx context.Context, log *audit.Log, logger *slog.Logger) error {
	const recovered = "the audit log is writable again"
	probe := task.Do(func() {
		if log.Err() != nil && log.Append(audit.Record{Event: audit.Started, Detail: recovered}) == nil {
			logger.Info(recovered)
		}
	})
	go task.Loop{Every: time.Second}.Run(ctx, probe) // not waited for: a write to a hung disk never returns
	return nil
}

// auditMirror copies the audit log to standard output.
type auditMirror struct {
	out     *process.LossyWriter
	gapFile string // has the number of records that standard output still lacked when the server stopped
}

// openAuditMirror begins to copy a log.
func openAuditMirror(log *audit.Log, gapFile string, metrics prometheus.Registerer) *auditMirror {
	// Records that were missed before the last stop still count as a gap.
	saved, _ := os.ReadFile(gapFile)
	missed, _ := strconv.ParseInt(string(saved), 10, 64)
	_ = durable.RemoveFile(gapFile) // usually there is none
	m := &auditMirror{process.NewLossyWriter(os.Stdout, missed), gapFile}
	log.CopyTo(m.out)
	metrics.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "chancery_ca_audit_stdout_dropped_total",
		Help: "Audit records that the reader of standard output has missed.",
	}, func() float64 {
		dropped, _ := m.out.Dropped()
		return float64(dropped)
	}))
	return m
}

// close flushes the copy, and stores the number of missed records for the next start.
func (m *auditMirror) close() {
	if missed := m.out.Flush(); missed > 0 {
		_ = process.ReplaceFile(m.gapFile, strconv.AppendInt(nil, missed, 10), 0o600) // a failure cannot be logged now
	}
}

// problems reports the records that standard output lacks, until an hour after the last.
func (m *auditMirror) problems() []health.Finding {
	dropped, last := m.out.Dropped()
	if time.Since(last) > time.Hour {
		return nil
	}
	return health.Warn("audit-log.gap", "standard output", "lacks audit records",
		fmt.Sprintf("%d, noticed last at %s", dropped, text.Time(last)))
}
