package server

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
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
func (s *core) retryAuditLog(ctx context.Context) error {
	const recovered = "the audit log is writable again"
	probe := task.Do(func() {
		if s.log.Err() != nil && s.log.Append(audit.Record{Event: audit.Started, Detail: recovered}) == nil {
			s.logger.Info(recovered)
		}
	})
	go task.Loop{Every: time.Second}.Run(ctx, probe) // not waited for: a write to a hung disk never returns
	return nil
}

// explainAuditLog adds a remedy to an error of the audit log, which may be nil.
func (s *Settings) explainAuditLog(err error) error {
	if err != nil && strings.HasPrefix(s.AuditLog, "/dev/std") {
		return fmt.Errorf("%w; auditLog must be a file, and `auditStdout: true` copies it to standard output", err)
	}
	return err
}

// openMirror copies the audit log to standard output, if that is configured.
func (s *core) openMirror() {
	if !s.settings.AuditStdout {
		return
	}
	// Records that were missed before the last stop still count as a gap.
	saved, _ := os.ReadFile(s.gapFile())
	missed, _ := strconv.ParseInt(string(saved), 10, 64)
	_ = durable.RemoveFile(s.gapFile()) // usually there is none
	s.mirror = process.NewLossyWriter(os.Stdout, missed)
	s.log.CopyTo(s.mirror)
	s.registry.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "chancery_ca_audit_stdout_dropped_total",
		Help: "Audit records that the reader of standard output has missed.",
	}, func() float64 {
		dropped, _ := s.mirror.Dropped()
		return float64(dropped)
	}))
}

// gapFile has the number of records that standard output still lacked when the server stopped.
func (s *core) gapFile() string { return s.settings.stateStore.Beside("audit-gap") }

// closeMirror flushes the copy, and stores the number of missed records for the next start.
func (s *core) closeMirror() {
	if missed := s.mirror.Flush(); missed > 0 {
		_ = process.ReplaceFile(s.gapFile(), strconv.AppendInt(nil, missed, 10), 0o600) // a failure cannot be logged now
	}
}

// mirrorProblems reports the records that standard output lacks, until an hour after the last.
func (s *core) mirrorProblems() []health.Finding {
	if s.mirror == nil {
		return nil
	}
	dropped, last := s.mirror.Dropped()
	if time.Since(last) > time.Hour {
		return nil
	}
	return health.Warn("audit-log.gap", "standard output", "lacks audit records",
		fmt.Sprintf("%d, noticed last at %s", dropped, text.Time(last)))
}
