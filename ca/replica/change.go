package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/notify"
)

// Change applies f to a copy of the newest document and stores it as the next version. After a conflict f runs again on
// the newer document, so it must have no other effects. It takes the change lock.
func (h *Replica) Change(ctx context.Context, f func(next *document.Document) error) error {
	if err := h.acquire(ctx); err != nil {
		return err
	}
	defer h.release()
	return h.change(ctx, false, f)
}

// ChangeQuietly stores a change that is only bookkeeping. Unlike Change, it does not signal Changed, and ErrUnchanged
// succeeds without the store.
func (h *Replica) ChangeQuietly(ctx context.Context, f func(next *document.Document) error) error {
	if err := h.acquire(ctx); err != nil {
		return err
	}
	defer h.release()
	return h.change(ctx, true, f)
}

// ChangeAsLeader stores a change that only the leader may make. It returns ErrNotLeader unless this replica has the
// lease and the document names it as leader.
func (h *Replica) ChangeAsLeader(ctx context.Context, f func(next *document.Document) error) error {
	return h.Change(ctx, func(next *document.Document) error {
		if err := h.Election.check(next); err != nil {
			return err
		}
		return f(next)
	})
}

// acquire takes the change lock, unless ctx is canceled first.
func (h *Replica) acquire(ctx context.Context) error {
	select {
	case h.lock <- struct{}{}:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("waiting for another change of the authority document: %w", ctx.Err())
	}
}

func (h *Replica) release() { <-h.lock }

// change applies f and stores the result, with retries after a conflict. If f fails or changes nothing, change reloads
// the document, because f may have judged an outdated one. The caller holds the lock or has exclusive access.
func (h *Replica) change(ctx context.Context, quiet bool, f func(next *document.Document) error) error {
	retry := backoff.Backoff{Initial: firstPause / 2, Max: maxPause / 2, Jitter: 1} // uniform between 0 and the pause
	gate := formatCheck{config: h.config, atStart: !h.opened}
	for n := 1; ; n++ {
		before := h.snapshot.Load()
		next, err := before.Next(h.data)
		if err != nil {
			return err
		}
		next.By = h.by
		if err = f(next); err == nil {
			next.RecordTaints(before)
			err = gate.pass(ctx, before, next)
		}
		if err != nil {
			unconfirmed := h.reload(ctx)
			switch {
			case n < maxTries && unconfirmed == nil && h.snapshot.Load().Version > before.Version:
				continue // f may succeed on the newer document
			case !errors.Is(err, ErrUnchanged):
				return err
			case unconfirmed != nil && !quiet: // another replica may have undone what f found in effect
				return fmt.Errorf("nothing was changed, and this replica's state may be outdated: %w", unconfirmed)
			}
			return nil
		}
		if err = h.write(ctx, next, quiet); err == nil {
			if h.wrote != nil {
				h.wrote(context.WithoutCancel(ctx), before, next)
			}
		} else if !errors.Is(err, store.ErrConflict) {
			audit.MarkUnconfirmed(ctx)
		}
		if !errors.Is(err, store.ErrConflict) || n == maxTries {
			return err
		}
		if !clock.Sleep(ctx, retry.Next()) {
			return errors.Join(err, ctx.Err())
		}
		if n > 1 { // under steady writes by others, the document would be stale after every pause
			_ = h.reload(ctx) // the write reports a failure
		}
	}
}

// Change applies f to the stored document and stores the result, for commands that have no Replica. It checks no
// high-water mark and registers no replica. It never raises the stored format, because it cannot write an audit record.
func Change(ctx context.Context, st store.Store, s *keys.Sealer, f func(next *document.Document) error) error {
	return Config{Store: st, Sealer: s}.change(ctx, f)
}

// change implements the function Change. If c has an audit log, it may also raise the stored format.
func (c Config) change(ctx context.Context, f func(next *document.Document) error) error {
	gate := formatCheck{config: c}
	for n := 1; ; n++ {
		data, version, err := c.Store.Load(ctx)
		if err != nil {
			return err
		}
		doc, err := document.Decode(data, version, c.Sealer)
		if err != nil {
			return err
		}
		next, err := doc.Next(data)
		if err != nil {
			return err
		}
		if err := f(next); errors.Is(err, ErrUnchanged) {
			return nil
		} else if err != nil {
			return err
		}
		next.RecordTaints(doc)
		next.By = ""
		if from := doc.StoredFormat(); next.Format > from && c.Log == nil {
			return fmt.Errorf("raising the state's format from %d to %d needs an audit log", from, next.Format)
		}
		if err := gate.pass(ctx, doc, next); err != nil {
			return err
		}
		if data, err = next.Encode(c.Sealer); err != nil {
			return err
		}
		err = c.Store.Replace(ctx, version, next.Version, data)
		if !errors.Is(err, store.ErrConflict) || n == maxTries {
			return err
		}
	}
}

// lasting returns a context that times out after long, or stopTime after parent is canceled.
func lasting(parent context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(parent), timeout)
	stop := context.AfterFunc(parent, func() {
		timer := time.AfterFunc(stopTime, cancel)
		context.AfterFunc(ctx, func() { timer.Stop() })
	})
	return ctx, func() {
		stop()
		cancel()
	}
}

// write stores next as the following version. It outlasts a canceled ctx, because the outcome would otherwise be
// unknown. After an error it reloads the document to find out whether the write happened. Caller holds the lock or has
// exclusive access.
func (h *Replica) write(ctx context.Context, next *document.Document, quiet bool) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	lasts, end := lasting(ctx, writeTimeout+loadTimeout+time.Second) // covers the write and the reload
	defer end()
	ctx = context.WithoutCancel(ctx)
	data, err := next.Encode(h.config.Sealer)
	if err != nil {
		return err
	}
	if len(data) > store.MaxDocument {
		return fmt.Errorf("the authority document would have %d bytes; the limit is %d", len(data), store.MaxDocument)
	}
	adopt, err := h.prepare(lasts, next)
	if err != nil {
		return err
	}
	timed, cancel := context.WithTimeout(lasts, writeTimeout)
	defer cancel()
	begun := time.Now()
	err = h.config.Store.Replace(timed, h.snapshot.Load().Version, next.Version, data)
	if err == nil {
		adopt()
		h.adopt(ctx, next, data, quiet)
		h.confirm(begun, nil, false)
		return nil
	}
	if failed := h.reload(lasts); failed != nil {
		return fmt.Errorf("%w; the outcome of the write is unknown: %w", hidden{err}, failed)
	}
	// The write has happened despite the error if the stored document is this one, or descends from it.
	if bytes.Equal(h.data, data) || h.snapshot.Load().Has(next.Version, document.Hash(data)) {
		return nil
	}
	return err
}

// hidden hides a wrapped error from errors.Is, so that a write with an unknown outcome is not retried as a conflict.
type hidden struct{ error }

// adopt makes a document the current one. Caller holds the lock or has exclusive access.
func (h *Replica) adopt(ctx context.Context, next *document.Document, data []byte, quiet bool) {
	if from := h.snapshot.Load().StoredFormat(); from != next.StoredFormat() {
		h.config.Logger.Info("the state's format changed", "from", from, "to", next.StoredFormat())
	}
	h.data = data
	h.size.Store(int64(len(data)))
	h.snapshot.Store(next)
	h.AgentMarks.caughtUp()
	if h.take != nil {
		h.take(ctx, next)
	}
	h.adopted.Notify()
	if err := h.mark.put(next, data); err != nil { // retried at the next poll
		h.config.Logger.Error(
			"failed to write the high-water mark; a rollback of the authority document would go undetected after "+
				"a restart", "reason", err.Error())
	}
	if !quiet {
		notify.Wake(h.changed)
	}
}

// newer decodes the stored document, or returns nil if it is the current one. It rejects one that does not descend from
// the current one.
func (h *Replica) newer(data []byte, version uint64) (*document.Document, error) {
	have := h.snapshot.Load()
	switch {
	case version < have.Version:
		return nil, rolledBack("the store has version %d, but this replica has seen version %d", version, have.Version)
	case version == have.Version && bytes.Equal(data, h.data):
		return nil, nil
	}
	next, err := document.Decode(data, version, h.config.Sealer)
	switch {
	case err != nil && !document.SameEpoch(version, have.Version):
		return nil, fmt.Errorf("%w: %w", ErrSuperseded, err)
	case err != nil:
		return nil, err
	case version == have.Version:
		return nil, rolledBack("version %d in the store differs from the one that this replica has seen", version)
	case !next.Follows(have.Version, document.Hash(h.data)):
		return nil, rolledBack("version %d in the store does not descend from version %d, which this replica has seen",
			version, have.Version)
	}
	return next, nil
}

// rolledBack is ErrRolledBack, with what was found and what to do.
func rolledBack(format string, args ...any) error {
	return fmt.Errorf("%w: %s. An older copy replaced it, or the store lost confirmed writes. Issuance stops until "+
		"you restore the newest state: on Kubernetes with the chart's restoreFrom, on hosts with `chancery state "+
		"import EXPORT --as NAME --confirm TRUST-DOMAIN` (docs/operate/recovery.md#the-store-was-rolled-back)",
		ErrRolledBack, fmt.Sprintf(format, args...))
}

// confirm records the result of a store call that started at begun. answered is set if the store responded, so that err
// is a rejection of its document. A brief outage is a warning, because it needs no action. A long outage or a rejected
// document is an error.
func (h *Replica) confirm(begun time.Time, err error, answered bool) {
	defer h.suspension.clear(begun) // last, so that signing resumes with the new state
	before := h.fresh.Load()
	after := &freshness{confirmed: before.confirmed, why: err, back: before.back, loud: before.loud && err != nil}
	level := slog.LevelWarn
	if errors.Is(err, ErrRolledBack) {
		after.back = err
	}
	if err == nil {
		after.confirmed = begun
		after.back = nil
	} else if answered || time.Since(after.confirmed) > downAfter {
		level = slog.LevelError
	}
	escalated := level == slog.LevelError && !before.loud
	switch {
	case err != nil && (before.why == nil || escalated):
		after.loud = level == slog.LevelError
		h.config.Logger.Log(context.Background(), level,
			"cannot confirm the authority document with the store; issuing continues with the last known version, "+
				"and changes are blocked",
			"confirmed", after.confirmed.UTC(), "reason", err.Error())
	case err == nil && before.why != nil:
		h.config.Logger.Info("the store confirms the authority document again", "version", h.snapshot.Load().Version)
	}
	h.fresh.Store(after)
}
