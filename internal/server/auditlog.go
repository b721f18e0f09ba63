package server

import (
	"context"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
)

// RetryAuditLog probes a failed audit log by writing to it. A server that is not ready gets no requests, so nothing
// else would show that the disk has space again. A hung disk blocks only this function.
func RetryAuditLog(ctx context.Context, log *audit.Log, logger *slog.Logger) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		if log.Err() != nil && log.Append(audit.Record{
			Event: audit.Started, Detail: "the audit log is writable again",
		}) == nil {
			logger.Info("the audit log is writable again")
		}
	}
}

// ReopenAuditLog reopens the audit log on SIGHUP, for external log rotation.
func ReopenAuditLog(ctx context.Context, log *audit.Log, logger *slog.Logger) error {
	hup := make(chan os.Signal, 1)
	signal.Notify(hup, syscall.SIGHUP)
	defer signal.Stop(hup)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-hup:
			log.Reopen()
			logger.Info("audit log reopened")
		}
	}
}
