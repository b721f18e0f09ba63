package postgres

import (
	"context"
	"crypto/rand"
	"errors"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/chancery-project/chancery/ca/store"
)

// rowTables creates the tables of shards and their rows. It is not a migration, because a higher schema version would
// prevent a rollback, and would need the owner's role for an upgrade that may never store a row.
const rowTables = `
	CREATE TABLE IF NOT EXISTS @schema.shard (
		id integer PRIMARY KEY,
		stamp text NOT NULL
	);
	CREATE TABLE IF NOT EXISTS @schema.entry (
		shard integer NOT NULL,
		key text COLLATE "C" NOT NULL,
		value bytea NOT NULL,
		PRIMARY KEY (shard, key)
	)`

var _ store.Rows = (*Store)(nil)

// inSchema fills in the schema name.
func (s *Store) inSchema(statement string) string {
	return strings.ReplaceAll(statement, "@schema", pgx.Identifier{s.target.schema}.Sanitize())
}

// PrepareRows implements store.Rows. It creates the tables if they are missing and the role may do so.
func (s *Store) PrepareRows(ctx context.Context) error {
	return s.call(ctx, "preparing the tables shard and entry in", s.prepareRows)
}

func (s *Store) prepareRows(ctx context.Context) error {
	// The query counts the two tables, and checks the role's privileges on those that exist.
	const tables = `SELECT count(*), coalesce(bool_and(
			has_table_privilege(c.oid, 'SELECT') AND has_table_privilege(c.oid, 'INSERT') AND
			has_table_privilege(c.oid, 'UPDATE') AND (c.relname = 'shard' OR has_table_privilege(c.oid, 'DELETE'))), true)
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE n.nspname = $1 AND c.relname IN ('shard', 'entry')`
	var count int
	var allowed bool
	switch _, err := s.exec(ctx, []any{&count, &allowed}, tables, s.target.schema); {
	case err != nil:
		return err
	case !allowed:
		return errors.New(
			"the role needs SELECT, INSERT and UPDATE on both, and DELETE on entry; see docs/install/postgres.md")
	case count == 2:
		return nil
	}
	return s.transaction(ctx, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, `SELECT pg_advisory_xact_lock($1)`, s.target.lockKey()); err != nil {
			return err
		}
		return s.define(ctx, tx, rowTables)
	})
}

// ShardStamp implements store.Rows.
func (s *Store) ShardStamp(ctx context.Context, shard int) (stamp string, err error) {
	err = s.call(ctx, "reading shard "+strconv.Itoa(shard)+" from", func(ctx context.Context) error {
		_, err := s.exec(ctx, []any{&stamp}, s.inSchema(`SELECT left(stamp, 64) FROM @schema.shard WHERE id = $1`), shard)
		return err
	})
	return stamp, err
}

// LoadShard implements store.Rows.
func (s *Store) LoadShard(ctx context.Context, shard int) (all []store.Row, err error) {
	const query = `SELECT left(key, $2), substr(value, 1, $2) FROM @schema.entry WHERE shard = $1 LIMIT $2`
	err = s.call(ctx, "reading shard "+strconv.Itoa(shard)+" from", func(ctx context.Context) error {
		return s.transaction(ctx, func(tx pgx.Tx) error {
			rows, err := tx.Query(ctx, s.inSchema(query), asBytes, shard, store.MaxShard)
			if err != nil {
				return err
			}
			defer rows.Close()
			all, err = store.ScanShard(rows)
			return err
		})
	})
	if err != nil {
		return nil, err
	}
	return all, nil
}

// WriteShard implements store.Rows. It is one statement, in which the rows change only if the stamp did. The lock on
// the stamp serializes writers, and one that waited for it finds another stamp.
func (s *Store) WriteShard(ctx context.Context, w store.ShardWrite) (string, error) {
	// The arguments are the shard ($1), its new and its expected stamp ($2, $3), the keys and values to write ($4, $5),
	// and the keys to delete ($6). claim is the compare-and-swap of the stamp.
	claim := `UPDATE @schema.shard SET stamp = $2 WHERE id = $1 AND left(stamp, 64) = $3`
	if w.Stamp == "" {
		claim = `INSERT INTO @schema.shard AS s (id, stamp) VALUES ($1, $2)
			ON CONFLICT (id) DO UPDATE SET stamp = $2 WHERE s.stamp = $3`
	}
	changes := w.Changes
	obsolete := `key = ANY ($6::text[])`
	// Without a list of changes, write all rows and delete every other one.
	if changes == nil {
		changes = w.Rows
		obsolete = `key NOT IN (SELECT unnest($4::text[] || $6::text[]))`
	}
	keys := []string{}
	values := [][]byte{}
	deleted := []string{}
	for _, r := range changes {
		if r.Value == nil {
			deleted = append(deleted, r.Key)
		} else {
			keys = append(keys, r.Key)
			values = append(values, r.Value)
		}
	}
	statement := s.inSchema(`WITH claimed AS (` + claim + ` RETURNING id),
		deleted AS (DELETE FROM @schema.entry WHERE shard = $1 AND EXISTS (SELECT FROM claimed) AND ` + obsolete + `),
		written AS (INSERT INTO @schema.entry (shard, key, value)
			SELECT id, k, v FROM claimed, unnest($4::text[], $5::bytea[]) AS r (k, v)
			ON CONFLICT (shard, key) DO UPDATE SET value = excluded.value)
		SELECT id FROM claimed`)
	stamp := rand.Text()
	err := s.call(ctx, "writing shard "+strconv.Itoa(w.Shard)+" to", func(ctx context.Context) error {
		if err := w.Check(); err != nil {
			return err
		}
		return s.change(ctx, statement, w.Shard, stamp, w.Stamp, keys, values, deleted)
	})
	if err != nil {
		return "", err
	}
	return stamp, nil
}
