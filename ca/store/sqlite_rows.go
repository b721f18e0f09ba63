package store

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"

	"github.com/chancery-project/chancery/internal/durable"
)

// rowSchema creates a table with the stamp of each shard, and one with the rows. It is appended to other statements.
const rowSchema = `;
CREATE TABLE IF NOT EXISTS shard (id INTEGER PRIMARY KEY, stamp TEXT NOT NULL);
CREATE TABLE IF NOT EXISTS entry (
	shard INTEGER NOT NULL, key TEXT NOT NULL, value BLOB NOT NULL, PRIMARY KEY (shard, key)
) WITHOUT ROWID`

// PrepareRows implements Rows. Opening the database has created the tables.
func (s *SQLite) PrepareRows(ctx context.Context) error { return s.usable(ctx) }

// ShardStamp implements Rows. Here and below, substr bounds what is read from a database that is not trusted.
func (s *SQLite) ShardStamp(ctx context.Context, shard int) (stamp string, err error) {
	err = s.db.QueryRowContext(ctx, `SELECT substr(stamp, 1, 64) FROM shard WHERE id = ?`, shard).Scan(&stamp)
	if err != nil && !errors.Is(err, sql.ErrNoRows) {
		return "", fmt.Errorf("reading shard %d from %s: %w", shard, s.path, s.why(ctx, err))
	}
	return stamp, nil
}

// LoadShard implements Rows.
func (s *SQLite) LoadShard(ctx context.Context, shard int) ([]Row, error) {
	all, err := s.loadShard(ctx, shard)
	if err != nil {
		return nil, fmt.Errorf("reading shard %d from %s: %w", shard, s.path, s.why(ctx, err))
	}
	return all, nil
}

func (s *SQLite) loadShard(ctx context.Context, shard int) ([]Row, error) {
	rows, err := s.db.QueryContext(ctx,
		`SELECT substr(key, 1, ?1), substr(value, 1, ?1) FROM entry WHERE shard = ?2`, MaxShard, shard)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	return ScanShard(rows)
}

// WriteShard implements Rows.
func (s *SQLite) WriteShard(ctx context.Context, w ShardWrite) (string, error) {
	stamp := rand.Text()
	err := w.Check()
	if err == nil {
		err = durable.Do(durable.Step{Kind: durable.Commit, Path: s.path}, func(int) error {
			return s.writeShard(ctx, w, stamp)
		})
	}
	if err != nil {
		return "", fmt.Errorf("writing shard %d to %s: %w", w.Shard, s.path, s.why(ctx, err))
	}
	return stamp, nil
}

// writeShard compares the shard's stamp with w.Stamp, and then stores the new stamp and the rows, in one transaction.
func (s *SQLite) writeShard(ctx context.Context, w ShardWrite, stamp string) error {
	if err := s.checkFile(); err != nil {
		return err
	}
	tx, err := s.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	var was string
	err = tx.QueryRow(`SELECT substr(stamp, 1, 64) FROM shard WHERE id = ?`, w.Shard).Scan(&was)
	if err != nil && !errors.Is(err, sql.ErrNoRows) {
		return err
	}
	if was != w.Stamp {
		return ErrConflict
	}
	if _, err := tx.Exec(`REPLACE INTO shard (id, stamp) VALUES (?, ?)`, w.Shard, stamp); err != nil {
		return err
	}
	changes := w.Changes
	if changes == nil {
		changes = w.Rows
		if _, err := tx.Exec(`DELETE FROM entry WHERE shard = ?`, w.Shard); err != nil {
			return err
		}
	}
	put, err := tx.Prepare(`REPLACE INTO entry (shard, key, value) VALUES (?, ?, ?)`)
	if err != nil {
		return err
	}
	for _, r := range changes {
		if r.Value == nil {
			_, err = tx.Exec(`DELETE FROM entry WHERE shard = ? AND key = ?`, w.Shard, r.Key)
		} else {
			_, err = put.Exec(w.Shard, r.Key, r.Value)
		}
		if err != nil {
			return err
		}
	}
	return tx.Commit()
}
