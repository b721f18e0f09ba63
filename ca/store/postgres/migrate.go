package postgres

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/chancery-project/chancery/ca/store"
)

// migrations create the tables; the n-th upgrades version n to n+1. Replicas keep running while one of them does that,
// so migrations only add things that have a default.
var migrations = []string{`
	CREATE TABLE @schema.document (
		id integer PRIMARY KEY CHECK (id = 1),
		version bigint NOT NULL CHECK (version > 0),
		data bytea NOT NULL
	);
	CREATE TABLE @schema.note (
		replica text COLLATE "C" PRIMARY KEY,
		data bytea NOT NULL
	);
	CREATE TABLE @schema.lease (
		id integer PRIMARY KEY CHECK (id = 1),
		holder text NOT NULL,
		until timestamptz NOT NULL
	)`}

// readVersion is tablesVersion in a transaction of its own.
func (s *Store) readVersion(ctx context.Context) (v int, err error) {
	err = s.transaction(ctx, func(tx pgx.Tx) (err error) {
		v, err = s.tablesVersion(ctx, tx)
		return err
	})
	return v, err
}

// tablesVersion returns the version of the tables; 0 if there are none.
func (s *Store) tablesVersion(ctx context.Context, q pgx.Tx) (int, error) {
	// Avoid to_regclass, whose cached result may predate another replica's creation of the tables.
	const tables = `SELECT EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE n.nspname = $1 AND c.relname = 'schema_version')`
	var there bool
	if err := q.QueryRow(ctx, tables, s.target.schema).Scan(&there); err != nil || !there {
		return 0, err
	}
	var v int
	if err := q.QueryRow(ctx, s.sql.version).Scan(&v); err != nil {
		return 0, fmt.Errorf("reading the schema version: %w", err)
	}
	if v > len(migrations) {
		return 0, fmt.Errorf(
			"schema version %d was written by a newer chancery; this binary supports version %d: upgrade chancery",
			v, len(migrations))
	}
	if v < 1 {
		return 0, fmt.Errorf("invalid schema version %d", v)
	}
	return v, nil
}

// upgrade brings existing tables up to date.
func (s *Store) upgrade(ctx context.Context) error {
	v, err := s.readVersion(ctx)
	switch {
	case err != nil:
		return err
	case v == 0:
		return fmt.Errorf("database has no Chancery tables; create them with `chancery authority init`: %w",
			store.ErrMissing)
	case v == len(migrations):
		return nil
	}
	return s.migrate(ctx)
}

// migrate creates or upgrades the tables. A concurrent caller waits and then finds nothing to do.
func (s *Store) migrate(ctx context.Context) error {
	if v, err := s.readVersion(ctx); err != nil || v == len(migrations) {
		return err // avoid statements that need the privilege to create tables
	}
	err := s.transaction(ctx, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, `SELECT pg_advisory_xact_lock($1)`, s.target.lockKey()); err != nil {
			return fmt.Errorf("waiting for the migration lock: %w", err)
		}
		v, err := s.tablesVersion(ctx, tx)
		if err != nil || v == len(migrations) {
			return err
		}
		return s.migrateFrom(ctx, tx, v)
	})
	if err != nil {
		return fmt.Errorf("creating tables: %w", err)
	}
	return nil
}

// migrateFrom upgrades the tables from version v. For version 0 it first creates the schema and the version table.
func (s *Store) migrateFrom(ctx context.Context, tx pgx.Tx, v int) error {
	var all []string
	if v == 0 {
		var there bool
		if err := tx.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_namespace WHERE nspname = $1)`, s.target.schema).Scan(&there); err != nil {
			return err
		}
		if !there { // IF NOT EXISTS would need the CREATE privilege even if the schema exists
			all = append(all, `CREATE SCHEMA @schema`)
		}
		all = append(all, `CREATE TABLE @schema.schema_version (id integer PRIMARY KEY CHECK (id = 1), version integer NOT NULL)`,
			`INSERT INTO @schema.schema_version (id, version) VALUES (1, 0)`)
	}
	all = append(all, migrations[v:]...)
	all = append(all, fmt.Sprintf(`UPDATE @schema.schema_version SET version = %d`, len(migrations)))
	return s.define(ctx, tx, strings.Join(all, ";"))
}

// define runs statements that change the schema. Semicolons separate them.
func (s *Store) define(ctx context.Context, tx pgx.Tx, statements string) error {
	for statement := range strings.SplitSeq(statements, ";") {
		_, err := tx.Exec(ctx, s.inSchema(statement))
		if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.Code == "42501" { // insufficient_privilege
			return fmt.Errorf("%w; migration requires the role that owns the tables", err)
		} else if err != nil {
			return err
		}
	}
	return nil
}
