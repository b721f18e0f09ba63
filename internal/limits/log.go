package limits

import (
	"context"
	"log/slog"
	"time"

	"github.com/chancery-project/chancery/internal/text"
)

const (
	// A caller can cause logBurst records with the same message, and then one per logInterval.
	logBurst    = 20
	logInterval = 10 * time.Second
	maxLogText  = 4096 // bytes of one attribute
)

type logKey struct {
	log             *slog.Logger
	caller, message string
}

var logRate = NewRate[logKey](logInterval, logBurst)

// Logger returns a logger for the records that a caller can cause at will. It limits their rate for each message, and
// the length of their text. The attribute "suppressed" counts the records that were left out before one.
func Logger(log *slog.Logger, caller string) *slog.Logger {
	return slog.New(callerHandler{log.Handler(), logKey{log: log, caller: caller}})
}

// callerHandler is the handler of Logger.
type callerHandler struct {
	slog.Handler
	key logKey
}

// Handle drops a record that exceeds the rate, and shortens the long attributes of any other.
func (h callerHandler) Handle(ctx context.Context, r slog.Record) error {
	h.key.message = r.Message
	suppressed, ok := logRate.Allow(h.key)
	if !ok {
		return nil
	}
	short := slog.NewRecord(r.Time, r.Level, r.Message, r.PC)
	for a := range r.Attrs {
		if k := a.Value.Kind(); k == slog.KindString || k == slog.KindAny {
			if s := a.Value.String(); len(s) > maxLogText {
				a.Value = slog.StringValue(text.Shorten(s, maxLogText))
			}
		}
		short.AddAttrs(a)
	}
	if suppressed > 0 {
		short.AddAttrs(slog.Int("suppressed", suppressed))
	}
	return h.Handler.Handle(ctx, short)
}

func (h callerHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return callerHandler{h.Handler.WithAttrs(attrs), h.key}
}

func (h callerHandler) WithGroup(name string) slog.Handler {
	return callerHandler{h.Handler.WithGroup(name), h.key}
}
