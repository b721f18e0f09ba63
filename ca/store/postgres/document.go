package postgres

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/chancery-project/chancery/ca/store"
)

// Load implements store.Document.
func (s *Store) Load(ctx context.Context) (data []byte, version uint64, err error) {
	err = s.call(ctx, "loading document from", func(ctx context.Context) error {
		var v, size int64
		err := s.transaction(ctx, func(tx pgx.Tx) error { return tx.QueryRow(ctx, s.sql.load, asBytes).Scan(&v, &size, &data) })
		switch {
		case errors.Is(err, pgx.ErrNoRows):
			return store.ErrMissing
		case err != nil:
			return err
		case size > store.MaxDocument:
			return fmt.Errorf("document is too large: %d bytes (limit %d)", size, store.MaxDocument)
		case v <= 0 || v > store.MaxVersion:
			return fmt.Errorf("document version %d is out of range (1 to %d)", v, uint64(store.MaxVersion))
		}
		version = uint64(v)
		return nil
	})
	if err != nil {
		return nil, 0, err
	}
	return data, version, nil
}

// Create implements store.Document.
func (s *Store) Create(ctx context.Context, version uint64, data []byte) error {
	return s.call(ctx, "creating document in", func(ctx context.Context) error {
		if err := store.CheckDocument(0, version, data); err != nil {
			return err
		}
		return s.change(ctx, s.sql.create, int64(version), store.Blob(data))
	})
}

// Replace implements store.Document. The row lock serializes writers, and a writer that waited rechecks the version.
func (s *Store) Replace(ctx context.Context, old, next uint64, data []byte) error {
	return s.call(ctx, "replacing document in", func(ctx context.Context) error {
		if err := store.CheckDocument(old, next, data); err != nil {
			return err
		}
		return s.change(ctx, s.sql.replace, int64(next), store.Blob(data), int64(old))
	})
}

// change runs a statement that should change one row. If it changes none, another write came first, and change returns
// ErrConflict.
func (s *Store) change(ctx context.Context, statement string, args ...any) error {
	n, err := s.exec(ctx, nil, statement, args...)
	if err == nil && n != 1 {
		err = store.ErrConflict
	}
	return err
}
