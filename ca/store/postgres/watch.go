package postgres

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/task"
)

// Limits of the delay between attempts to listen.
const (
	firstBackoff = 100 * time.Millisecond
	lastBackoff  = 5 * time.Second
)

const (
	// probeTime is how long a test notification may take before the connection counts as unable to receive any.
	probeTime = 2 * time.Second
	// pollEvery is how often such a connection looks for changes.
	pollEvery = 250 * time.Millisecond
)

// A notification's payload says what has changed.
const (
	documentPayload = "document "
	recordsPayload  = "notes"
)

// Watch implements store.Store on a dedicated connection. After reconnecting it reports a change, because one may have
// been missed.
func (s *Store) Watch(ctx context.Context, changed func()) error {
	return s.watch(ctx, func(string) { changed() })
}

// WatchEach calls document or records, as each notification's payload says. It calls both for any other payload, such
// as the empty one that stands for a missed notification.
func (s *Store) WatchEach(ctx context.Context, document, records func()) error {
	return s.watch(ctx, func(payload string) {
		if payload != recordsPayload {
			var version uint64
			if text, own := strings.CutPrefix(payload, s.sql.wrote); own {
				version, _ = strconv.ParseUint(text, 10, 64)
			}
			s.own.Store(version)
			document()
		}
		if !strings.HasPrefix(payload, documentPayload) {
			records()
		}
	})
}

// OwnChange returns the document's version if the last change that was reported is this handle's own write, and
// otherwise 0.
func (s *Store) OwnChange() uint64 { return s.own.Load() }

// watch calls changed with each notification's payload, and with "" when one may have been missed.
func (s *Store) watch(ctx context.Context, changed func(payload string)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.life, cancel)()
	failure := task.Failure{
		Logger: s.log.With("store", s.target.name), Recovered: "state watch recovered",
		Message: "state watch failed; changes by other replicas are delayed until it recovers",
	}
	retry := backoff.Backoff{Initial: firstBackoff, Max: lastBackoff, Jitter: 0.5} // all replicas fail at once
	task.Loop{}.RunTimed(ctx, func(ctx context.Context) (time.Duration, error) {
		err := s.listen(ctx, func(payload string) {
			failure.Record(ctx, nil)
			retry.Reset()
			changed(payload)
		})
		if err != nil && !s.isClosed() {
			failure.Record(ctx, explain(err))
		}
		return retry.Next(), nil
	})
	if s.isClosed() {
		return fmt.Errorf("watching %s: %w", s.target.name, store.ErrClosed)
	}
	return nil
}

// listen calls changed once it is listening and after each notification, until the connection is lost or ctx is
// canceled. On a connection that gets no notifications, it polls instead. It returns an error if it could not start
// listening, or if polling fails.
func (s *Store) listen(ctx context.Context, changed func(payload string)) error {
	conn, err := s.dial(ctx)
	if err != nil {
		return fmt.Errorf("connecting to %s: %w", s.target.name, err)
	}
	defer func() {
		lost := ctx.Err() == nil
		goodbye := func() {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
			defer cancel()
			_ = conn.Close(ctx)
		}
		if lost { // do not wait for an unresponsive server; the pooled connections are probably dead too
			s.pool.Reset()
			go goodbye()
			return
		}
		goodbye()
	}()
	notified, err := s.getsNotifications(ctx, conn)
	if err == nil && notified {
		err = s.bounded(ctx, func(ctx context.Context) error { _, err := conn.Exec(ctx, s.sql.listen); return err })
	} else if err == nil {
		s.log.Info("the database's connections get no notifications, as behind a pooler; polling for changes")
		err = s.poll(ctx, conn, changed)
	}
	if err != nil {
		return fmt.Errorf("listening to %s: %w", s.target.name, err)
	}
	for payload := ""; ; {
		changed(payload)
		for notified := false; !notified; {
			wait, cancel := context.WithTimeout(ctx, s.keepAlive)
			n, err := conn.WaitForNotification(wait)
			silent := errors.Is(err, context.DeadlineExceeded)
			cancel()
			if ctx.Err() != nil {
				return nil
			}
			if notified = err == nil; notified {
				payload = n.Payload
				continue
			}
			// Silence may mean a lost connection.
			if !silent || s.bounded(ctx, conn.Ping) != nil {
				return nil
			}
		}
	}
}

// getsNotifications reports whether conn receives a test notification that is sent from another connection. Behind a
// pooler in transaction mode, LISTEN succeeds but delivers nothing. The channel is a new one, so that no other client
// of that pooler gets stray notifications later.
func (s *Store) getsNotifications(ctx context.Context, conn *pgx.Conn) (bool, error) {
	channel := pgx.Identifier{"chancery_" + rand.Text()}.Sanitize()
	err := s.bounded(ctx, func(ctx context.Context) error {
		_, err := conn.Exec(ctx, "LISTEN "+channel)
		if err == nil {
			_, err = s.pool.Exec(ctx, "NOTIFY "+channel)
		}
		return err
	})
	if err != nil {
		return false, err
	}
	ctx, cancel := context.WithTimeout(ctx, probeTime)
	defer cancel()
	_, err = conn.WaitForNotification(ctx)
	return err == nil, nil
}

// poll calls changed at once, and whenever the document or a status record has been written. It returns only with an
// error.
func (s *Store) poll(ctx context.Context, conn *pgx.Conn, changed func(payload string)) error {
	document := "unknown"
	records := "unknown"
	for ok := true; ok; ok = clock.Sleep(ctx, pollEvery) {
		was := [2]string{document, records}
		err := s.bounded(ctx, func(ctx context.Context) error {
			return conn.QueryRow(ctx, s.sql.writers).Scan(&document, &records)
		})
		if err != nil {
			return err
		}
		if document != was[0] {
			changed(documentPayload)
		}
		if records != was[1] {
			changed(recordsPayload)
		}
	}
	return ctx.Err()
}

// dial makes a connection outside of the pool.
func (s *Store) dial(ctx context.Context) (conn *pgx.Conn, err error) {
	c, err := s.connConfig()
	if err != nil {
		return nil, err
	}
	err = s.bounded(ctx, func(ctx context.Context) (err error) {
		conn, err = pgx.ConnectConfig(ctx, c)
		return err
	})
	return conn, err
}

// bounded runs a function with the call timeout.
func (s *Store) bounded(ctx context.Context, f func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, s.callTimeout)
	defer cancel()
	return f(ctx)
}
