package postgres

import (
	"context"
	"fmt"

	pgx "github.com/jackc/pgx/v5"
)

const begin = "BEGIN ISOLATION LEVEL READ COMMITTED"

// settings override the defaults of the database and the role. They are set in each transaction, because poolers reject
// them as startup parameters and do not keep session state. Without synchronous commit, a crash could roll the document back.
var settings = fmt.Sprintf(`SELECT pg_catalog.set_config('search_path', 'pg_catalog', true),
	pg_catalog.set_config('statement_timeout', '%[1]d', true), pg_catalog.set_config('lock_timeout', '%[1]d', true),
	pg_catalog.set_config('idle_in_transaction_session_timeout', '%[2]d', true),
	CASE WHEN pg_catalog.current_setting('synchronous_commit') OPERATOR(pg_catalog.=) 'off' THEN pg_catalog.set_config('synchronous_commit', 'on', true) END`,
	callTimeout.Milliseconds(), 2*callTimeout.Milliseconds())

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
