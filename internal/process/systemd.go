package process

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
)

// notifySocketEnv is set by systemd for a unit with Type=notify.
const notifySocketEnv = "NOTIFY_SOCKET"

// NotifyReady tells systemd, under Type=notify, that the unit has started and dependent units may start.
func NotifyReady() error { return notifySystemd("READY=1") }

// NotifyWhenReady tells systemd that the unit has started once ready returns nil, or else after the timeout. It is for
// a process that must keep running even if it is not ready, which systemd would stop after its start timeout. After the
// timeout, the unit's status has the reason until the process is ready.
func NotifyWhenReady(ctx context.Context, ready func() error, timeout time.Duration, logger *slog.Logger) {
	if os.Getenv(notifySocketEnv) == "" {
		return
	}
	sent := ""
	notify := func(status string) {
		if message := "READY=1\nSTATUS=" + strings.ReplaceAll(Printable(status), "\n", " "); message != sent {
			sent = message
			if err := notifySystemd(message); err != nil {
				logger.Warn("cannot report readiness", "reason", err.Error())
			}
		}
	}
	for start := time.Now(); ; {
		err := ready()
		pause := 50 * time.Millisecond
		if err == nil {
			notify("")
			return
		}
		if time.Since(start) >= timeout {
			notify(fmt.Sprintf("not ready: %.500s", err))
			pause = time.Second
		}
		if !clock.Sleep(ctx, pause) {
			return
		}
	}
}

func notifySystemd(message string) error {
	path := os.Getenv(notifySocketEnv)
	if path == "" {
		return nil
	}
	conn, err := net.Dial("unixgram", path)
	if err == nil {
		defer conn.Close()
		_, err = io.WriteString(conn, message)
	}
	if err != nil {
		return fmt.Errorf("notifying systemd: %w", err)
	}
	return nil
}
