package postgres

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/chancery-project/chancery/ca/store"
)

// Acquire implements store.Lease, by the database's clock.
func (s *Store) Acquire(ctx context.Context, holder string, lifetime time.Duration) (held bool, by string, err error) {
	err = s.call(ctx, "acquiring the lease in", func(ctx context.Context) error {
		if err := store.CheckLease(holder, lifetime); err != nil {
			return err
		}
		for {
			var taken bool
			_, err := s.exec(ctx, []any{&by, &held, &taken}, s.sql.acquire, holder, lifetime.Milliseconds())
			if err != nil {
				return err
			}
			// If neither is set, the lease was free and another replica won it just now. Ask again to learn who.
			if held || taken {
				return nil
			}
		}
	})
	if err != nil {
		return false, "", err
	}
	return held, by, nil
}

// Time returns the time by the database's clock.
func (s *Store) Time(ctx context.Context) (now time.Time, err error) {
	err = s.call(ctx, "reading the time of", func(ctx context.Context) error {
		_, err := s.exec(ctx, []any{&now}, `SELECT clock_timestamp()`)
		return err
	})
	return now, err
}

// GiveUp implements store.Lease.
func (s *Store) GiveUp(ctx context.Context, holder string) error {
	return s.call(ctx, "releasing the lease in", func(ctx context.Context) error {
		_, err := s.exec(ctx, nil, s.sql.giveUp, holder)
		return err
	})
}

// PutStatusRecord implements store.StatusRecords.
func (s *Store) PutStatusRecord(ctx context.Context, replica string, data []byte) error {
	return s.call(ctx, "writing a replica status record to", func(ctx context.Context) error {
		if err := store.CheckStatusRecord(replica, data); err != nil {
			return err
		}
		n, err := s.exec(ctx, nil, s.sql.updateRecord, replica, store.Blob(data))
		if err != nil || n > 0 {
			return err
		}
		return s.newRecord(ctx, replica, store.Blob(data))
	})
}

// newRecord inserts a status record. Inserts are serialized to enforce the limit on their number.
func (s *Store) newRecord(ctx context.Context, replica string, data []byte) error {
	return s.transaction(ctx, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, s.sql.lockRecords); err != nil {
			return err
		}
		var others int64
		if err := tx.QueryRow(ctx, s.sql.countRecords, replica).Scan(&others); err != nil {
			return err
		}
		if others >= store.MaxStatusRecords {
			return store.ErrTooManyStatusRecords
		}
		_, err := tx.Exec(ctx, s.sql.insertRecord, replica, data)
		return err
	})
}

// StatusRecords implements store.StatusRecords.
func (s *Store) StatusRecords(ctx context.Context) (all map[string][]byte, err error) {
	err = s.call(ctx, "reading replica status records from", func(ctx context.Context) error {
		return s.transaction(ctx, func(tx pgx.Tx) error {
			rows, err := tx.Query(ctx, s.sql.list, asBytes)
			if err != nil {
				return err
			}
			defer rows.Close()
			all, err = store.ScanStatusRecords(rows)
			return err
		})
	})
	if err != nil {
		return nil, err
	}
	return all, nil
}

// DeleteStatusRecord implements store.StatusRecords.
func (s *Store) DeleteStatusRecord(ctx context.Context, replica string) error {
	return s.call(ctx, "deleting a replica status record from", func(ctx context.Context) error {
		_, err := s.exec(ctx, nil, s.sql.drop, replica)
		return err
	})
}
