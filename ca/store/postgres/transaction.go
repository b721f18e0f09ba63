package postgres

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	pgx "github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

const begin = "BEGIN ISOLATION LEVEL READ COMMITTED"

// overrides replace the defaults of the database and the role. They are sent as startup parameters, unless a pooler rejects those.
var overrides = map[string]string{
	"search_path": "pg_catalog", "default_transaction_isolation": "read committed",
	"statement_timeout": callTimeout.String(), "lock_timeout": callTimeout.String(), "idle_in_transaction_session_timeout": (2 * callTimeout).String(),
}

// settings is a statement that repeats the overrides in each transaction, because poolers do not keep session state. It
// also turns synchronous commit on, without which a crash could roll the document back.
var settings = func() string {
	sql := `SELECT CASE WHEN pg_catalog.current_setting('synchronous_commit') OPERATOR(pg_catalog.=) 'off'
		THEN pg_catalog.set_config('synchronous_commit', 'on', true) END`
	for _, name := range slices.Sorted(maps.Keys(overrides)) {
		sql += fmt.Sprintf(", pg_catalog.set_config('%s', '%s', true)", name, overrides[name])
	}
	return sql
}()

// connConfig returns the configuration of a new connection.
func (s *Store) connConfig() (*pgx.ConnConfig, error) {
	c, err := s.target.connConfig()
	if err == nil && s.pooled.Load() {
		maps.DeleteFunc(c.RuntimeParams, func(name, _ string) bool { return overrides[name] != "" })
	}
	return c, err
}

// otherRefusals are the SQLSTATE classes with which a server refuses a connection whatever its parameters are: a wrong
// password, an unknown database, too many connections, and a start or shutdown.
var otherRefusals = []string{"28", "3D", "53", "57"}

// detectPooler reports whether err may come from a connection pooler that rejects the startup parameters. It does so
// only once: it sets s.pooled, so that later connections omit them, and the caller tries again. Each pooler has its own
// text and code for that, so any unexplained refusal counts.
func (s *Store) detectPooler(err error) bool {
	_, connecting := errors.AsType[*pgconn.ConnectError](err)
	refusal, refused := errors.AsType[*pgconn.PgError](err)
	if !connecting || !refused {
		return false
	}
	explained := slices.ContainsFunc(otherRefusals, func(class string) bool { return strings.HasPrefix(refusal.Code, class) })
	return !explained && !s.pooled.Swap(true)
}

// transaction runs f in a transaction with our settings.
func (s *Store) transaction(ctx context.Context, f func(pgx.Tx) error) error {
	return pgx.BeginTxFunc(ctx, s.pool, pgx.TxOptions{BeginQuery: begin + "; " + settings}, f)
}

// exec runs one statement and returns the number of rows affected. Any row that it returns is scanned into dest, if
// that is not nil. The whole transaction is sent at once, so a server that freezes holds no lock.
func (s *Store) exec(ctx context.Context, dest []any, statement string, args ...any) (affected int64, err error) {
	var batch pgx.Batch
	batch.Queue(begin)
	batch.Queue(settings)
	batch.Queue(statement, args...).Query(func(rows pgx.Rows) error {
		if dest != nil && rows.Next() {
			if err := rows.Scan(dest...); err != nil {
				return err
			}
		}
		rows.Close()
		affected = rows.CommandTag().RowsAffected()
		return rows.Err()
	})
	batch.Queue("COMMIT")
	err = s.pool.SendBatch(ctx, &batch).Close()
	return affected, err
}
