package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/lib/lists"
	"github.com/chancery-project/chancery/internal/lib/notice"
)

// formatChange takes one change through the gate of the stored format, in all its attempts.
type formatChange struct {
	hold    *Hold
	reason  string
	audited string
}

// check settles the format of next. If that differs from the stored one, it checks the replicas and writes the audit
// record.
func (c *formatChange) check(ctx context.Context, before, next *document.Document) (err error) {
	h := c.hold
	c.reason, err = next.SettleFormat(before)
	if e, waits := errors.AsType[*document.FormatError](err); waits {
		h.waiting.Store("storing "+e.Feature(), e.Needed)
	}
	if err != nil || next.Format == before.Format {
		return err
	}
	if !before.Allows(next.Format) {
		if err := h.checkReplicas(ctx, next, next.Format); err != nil {
			return err
		}
	}
	if next.Format < document.NamedFormat && before.Format >= document.NamedFormat {
		live := lists.Map(next.Live(), func(l document.LogState) string { return l.Replica })
		if err := h.records().UseEarlierVersion(ctx, live); err != nil {
			return fmt.Errorf("rewriting the status records for an earlier release: %w", err)
		}
	}
	detail := fmt.Sprintf("state format %d to %d for %s", before.Format, next.Format, c.reason)
	if h.config.Log == nil || detail == c.audited {
		return nil
	}
	actor := cmp.Or(notice.Actor(ctx), "server "+h.config.Name)
	c.audited = detail
	return h.config.Log.Announce(ctx, audit.Record{Actor: actor, Detail: detail})
}

// announce reports a stored change of the format in the log, and to the admin who caused it.
func (c *formatChange) announce(ctx context.Context, before, next *document.Document) {
	if next.Format == before.Format {
		return
	}
	c.hold.logFormat(before, next, "reason", c.reason)
	if effect := document.FormatEffect(before.Format, next.Format); effect != "" {
		notice.Tell(ctx, fmt.Sprintf("The state's format was raised from %d to %d for %s. %s",
			before.Format, next.Format, c.reason, effect))
	}
}

func (h *Hold) logFormat(before, next *document.Document, more ...any) {
	level := slog.LevelInfo
	args := append([]any{"from", before.Format, "to", next.Format}, more...)
	if effect := document.FormatEffect(before.Format, next.Format); effect != "" {
		level = slog.LevelWarn
		args = append(args, "effect", effect)
	}
	h.config.Logger.Log(context.Background(), level, "the state's format changed", args...)
}

// CheckReplicas returns an error unless every other live replica has reported that it reads a format. It reads the
// status records from the store.
func (h *Hold) CheckReplicas(ctx context.Context, format int) error {
	return h.checkReplicas(ctx, h.Document(), format)
}

func (h *Hold) checkReplicas(ctx context.Context, d *document.Document, format int) error {
	c := h.config
	var others []string
	for _, l := range d.Live() {
		if l.Replica != c.Name {
			others = append(others, l.Replica)
		}
	}
	if len(others) == 0 {
		return nil
	}
	records := h.records()
	if err := records.Read(ctx); err != nil {
		return fmt.Errorf("checking which formats the replicas read: %w", err)
	}
	if old := board.Lagging(others, records.Others(), format); len(old) > 0 {
		return fmt.Errorf("replica %s has not reported support for document format %d: upgrade every server first, "+
			"or run `chancery replica forget NAME` for one that is gone for good", strings.Join(old, ", "), format)
	}
	return nil
}

// records returns a board that writes no record of its own.
func (h *Hold) records() *board.Board {
	c := h.config
	return board.Open(board.Config{
		Store: c.Store, Sealer: c.Sealer, Domain: c.Domain, Replica: c.Name, Logger: slog.New(slog.DiscardHandler),
	})
}

// Allows reports whether unattended work may store data of a format. If not, Waiting lists the work from then on.
func (h *Hold) Allows(format int, work string) bool {
	allowed := h.Document().Allows(format)
	if !allowed {
		h.waiting.Store(work, format)
	}
	return allowed
}

// Waiting returns the work that this replica has put off until an admin finishes the upgrade, in order.
func (h *Hold) Waiting() (all []string) {
	d := h.Document()
	for work, format := range h.waiting.Range {
		if d.Allows(format.(int)) {
			h.waiting.Delete(work)
		} else {
			all = append(all, work.(string))
		}
	}
	slices.Sort(all)
	return all
}
