package store

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// This file has SQLite's lease, status records and watch, followed by the checks of limits that all engines share.

// recordSchema creates the table of status records, which is called note.
const recordSchema = `
CREATE TABLE IF NOT EXISTS note (replica TEXT PRIMARY KEY, data BLOB NOT NULL)`

// lease is the embedded store's lease. It is kept in memory: no other process can hold it, and storing it would cost a
// disk write every few seconds.
type lease struct {
	holder string
	until  time.Time
}

// Acquire acquires or renews the lease for holder, if it is free, has expired by this machine's clock, or is holder's
// already. by is the resulting holder.
func (s *SQLite) Acquire(ctx context.Context, holder string, lifetime time.Duration) (held bool, by string, err error) {
	if err = CheckLease(holder, lifetime); err == nil {
		err = s.usable(ctx)
	}
	if err != nil {
		return false, "", fmt.Errorf("acquiring the lease in %s: %w", s.path, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if now := time.Now(); s.lease.holder == holder || !now.Before(s.lease.until) {
		s.lease = lease{holder, now.Add(lifetime)}
	}
	return s.lease.holder == holder, s.lease.holder, nil
}

// GiveUp implements Lease.
func (s *SQLite) GiveUp(ctx context.Context, holder string) error {
	if err := s.usable(ctx); err != nil {
		return fmt.Errorf("releasing the lease in %s: %w", s.path, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lease.holder == holder {
		s.lease = lease{}
	}
	return nil
}

// usable returns an error if the store cannot be used.
func (s *SQLite) usable(ctx context.Context) error {
	select {
	case <-s.closed:
		return ErrClosed
	default:
		return ctx.Err()
	}
}

// PutStatusRecord implements StatusRecords.
func (s *SQLite) PutStatusRecord(ctx context.Context, replica string, data []byte) error {
	if err := CheckStatusRecord(replica, data); err != nil {
		return fmt.Errorf("writing a replica status record to %s: %w", s.path, err)
	}
	// The statement writes no row if MaxStatusRecords other replicas have one.
	const statement = `INSERT INTO note (replica, data) SELECT ?1, ?2 WHERE (SELECT count(*) FROM note WHERE replica != ?1) < ?3
		ON CONFLICT (replica) DO UPDATE SET data = excluded.data`
	res, err := s.db.ExecContext(ctx, statement, replica, Blob(data), MaxStatusRecords)
	var n int64
	if err == nil {
		n, err = res.RowsAffected()
	}
	if err == nil && n == 0 {
		err = ErrTooManyStatusRecords
	}
	if err != nil {
		return fmt.Errorf("writing the status record of replica %s to %s: %w", replica, s.path, s.why(ctx, err))
	}
	s.news()
	return nil
}

// StatusRecords implements StatusRecords.
func (s *SQLite) StatusRecords(ctx context.Context) (map[string][]byte, error) {
	all, err := s.records(ctx)
	if err != nil {
		return nil, fmt.Errorf("reading replica status records from %s: %w", s.path, s.why(ctx, err))
	}
	return all, nil
}

// records reads all status records. The query returns the size of an oversized record without its data, and one row
// more than the limit, so that ScanStatusRecords can reject both cases.
func (s *SQLite) records(ctx context.Context) (map[string][]byte, error) {
	const query = `SELECT replica, length(data), iif(length(data) <= ?, data, NULL) FROM note LIMIT ?`
	rows, err := s.db.QueryContext(ctx, query, MaxStatusRecord, MaxStatusRecords+1)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	return ScanStatusRecords(rows)
}

// DeleteStatusRecord implements StatusRecords.
func (s *SQLite) DeleteStatusRecord(ctx context.Context, replica string) error {
	if _, err := s.db.ExecContext(ctx, `DELETE FROM note WHERE replica = ?`, replica); err != nil {
		return fmt.Errorf("deleting the status record of replica %s from %s: %w", replica, s.path, s.why(ctx, err))
	}
	s.news()
	return nil
}

// Watch implements Store.
func (s *SQLite) Watch(ctx context.Context, changed func()) error {
	return s.watch(ctx, func(_, _ bool) { changed() })
}

// WatchEach implements Watcher.
func (s *SQLite) WatchEach(ctx context.Context, document, records func()) error {
	return s.watch(ctx, func(newDocument, newNotes bool) {
		if newDocument {
			document()
		}
		if newNotes {
			records()
		}
	})
}

// OwnChange returns the last version that this handle wrote. No other handle can write.
func (s *SQLite) OwnChange() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.version
}

// watch calls changed at the start and after each write, and says whether the document, the status records or both have
// changed.
func (s *SQLite) watch(ctx context.Context, changed func(document, records bool)) error {
	var version, noted uint64
	for first := true; ; first = false {
		s.mu.Lock()
		next := s.changed.Next()
		document := first || version != s.version
		records := first || noted != s.recordChanges
		version = s.version
		noted = s.recordChanges
		s.mu.Unlock()
		changed(document, records)
		select {
		case <-ctx.Done():
			return nil
		case <-s.closed:
			return fmt.Errorf("watching %s: %w", s.path, ErrClosed)
		case <-next:
		}
	}
}

// news wakes the watchers after a change of the status records.
func (s *SQLite) news() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.recordChanges++
	s.changed.Notify()
}

// why replaces the engine's error with ErrClosed or the context's error, if that was the cause.
func (s *SQLite) why(ctx context.Context, err error) error {
	if errors.Is(err, ErrConflict) || errors.Is(err, ErrMissing) {
		return err
	}
	select {
	case <-s.closed:
		return ErrClosed
	default:
	}
	if ctx.Err() != nil && !errors.Is(err, ctx.Err()) {
		return fmt.Errorf("%w (%w)", ctx.Err(), err)
	}
	return err
}

// ErrTooManyStatusRecords means that MaxStatusRecords other replicas already have status records.
var ErrTooManyStatusRecords = fmt.Errorf(
	"too many replicas: %d others already have status records; remove those that no longer exist with "+
		"`chancery replica forget NAME`", MaxStatusRecords)

// CheckDocument validates a document's size and version. old is the previous version, or 0 for the first.
func CheckDocument(old, next uint64, data []byte) error {
	if next <= old || next > MaxVersion {
		return fmt.Errorf("version %d cannot replace version %d; it must be higher, and at most %d",
			next, old, uint64(MaxVersion))
	}
	if len(data) > MaxDocument {
		return fmt.Errorf("document is too large: %d bytes (limit %d)", len(data), MaxDocument)
	}
	return nil
}

// CheckStoredStatusRecord validates a stored status record before its bytes are read, given how many other records were
// read before it.
func CheckStoredStatusRecord(replica string, size int64, before int) error {
	if before >= MaxStatusRecords {
		return fmt.Errorf("more than %d replica status records", MaxStatusRecords)
	}
	if size > MaxStatusRecord {
		return fmt.Errorf("status record of replica %.300q is too large: %d bytes (limit %d)", replica, size, MaxStatusRecord)
	}
	return nil
}

// StatusRecordLimit returns the size limit of one status record in a store: MaxStatusRecord, unless its engine has a
// lower one.
func StatusRecordLimit(s StatusRecords) int {
	if less, ok := s.(interface{ StatusRecordLimit() int }); ok {
		return less.StatusRecordLimit()
	}
	return MaxStatusRecord
}

// CheckStatusRecord validates a status record before it is written.
func CheckStatusRecord(replica string, data []byte) error {
	if err := CheckName(replica); err != nil {
		return fmt.Errorf("replica name: %w", err)
	}
	if len(data) > MaxStatusRecord {
		return fmt.Errorf("status record of replica %s is too large: %d bytes (limit %d)", replica, len(data),
			MaxStatusRecord)
	}
	return nil
}

// CheckLease validates a lease's holder and duration.
func CheckLease(holder string, lifetime time.Duration) error {
	if err := CheckName(holder); err != nil {
		return fmt.Errorf("lease holder: %w", err)
	}
	if lifetime < time.Second || lifetime > time.Minute {
		return fmt.Errorf("lease duration %s is out of range (1s to 1m)", lifetime)
	}
	return nil
}

// CheckName validates the name of a replica or lease holder, which must also be valid in Kubernetes objects.
func CheckName(s string) error {
	if len(s) == 0 || len(s) > MaxName {
		return fmt.Errorf("length of %d bytes is out of range (1 to %d)", len(s), MaxName)
	}
	for i, c := range []byte(s) {
		letter := 'a' <= c && c <= 'z'
		digit := '0' <= c && c <= '9'
		inner := i > 0 && i < len(s)-1
		separator := inner && (c == '-' || c == '.')
		if !letter && !digit && !separator {
			return errors.New("only a-z and 0-9, with - and . between them, are allowed")
		}
	}
	return nil
}
