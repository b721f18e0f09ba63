// Package postgres implements the shared store in PostgreSQL. The document, status records and lease are rows, changes
// are announced with NOTIFY in the statement that makes them, and the lease uses the database's clock. Each call is its
// own transaction. Once the tables exist, the role only needs to read and write their rows
// (docs/install/postgres.md).
//
// Every call has a timeout. Connections use verified TLS unless they are local or the URL says otherwise. The store
// rejects tables from a newer version, and standbys, which may be stale.
package postgres

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/chancery-project/chancery/ca/store"
)

const (
	callTimeout  = 10 * time.Second // for a whole call
	pingTimeout  = 3 * time.Second  // for checking an idle connection before use
	closeTimeout = 2 * time.Second  // for closing connections
	keepAlive    = 15 * time.Second // idle time after which Watch pings its connection
)

// Store is the document in a PostgreSQL database.
type Store struct {
	target target
	pool   *pgxpool.Pool
	log    *slog.Logger

	sql    statements
	pooled atomic.Bool   // a pooler has rejected the startup parameters, so connections omit them
	own    atomic.Uint64 // the version in the last reported change, if this handle made it; otherwise 0

	callTimeout, keepAlive time.Duration // tests shorten both

	closing sync.Once
	life    context.Context // canceled by Close
	cancel  context.CancelFunc
}

var _ store.Store = (*Store)(nil)

// Open opens an existing store, or returns ErrMissing if the database has no Chancery tables. It creates nothing, but
// upgrades tables from an older version.
func Open(ctx context.Context, c Config) (*Store, error) { return open(ctx, c, (*Store).upgrade) }

// OpenToRead is like Open, but never upgrades the tables.
func OpenToRead(ctx context.Context, c Config) (*Store, error) {
	return open(ctx, c, func(s *Store, ctx context.Context) error {
		v, err := s.readVersion(ctx)
		if err == nil && v == 0 {
			return store.ErrMissing
		}
		return err
	})
}

// Create opens a database and creates the schema and tables if they are missing, which needs the CREATE privilege.
func Create(ctx context.Context, c Config) (*Store, error) {
	return open(ctx, c, func(s *Store, ctx context.Context) error {
		err := s.migrate(ctx)
		if err == nil {
			_ = s.prepareRows(ctx) // a role without the privileges can use the store until it needs rows
		}
		return err
	})
}

func open(ctx context.Context, c Config, prepare func(*Store, context.Context) error) (*Store, error) {
	t, err := c.parse()
	if err != nil {
		return nil, fmt.Errorf("postgres: %w", err)
	}
	life, end := context.WithCancel(context.Background())
	s := &Store{
		target: t, log: slog.New(slog.DiscardHandler), sql: newStatements(t),
		callTimeout: callTimeout, keepAlive: keepAlive, life: life, cancel: end,
	}
	pc, err := t.poolConfig()
	if err == nil {
		// Build the config anew for each connection, so that a changed password file takes effect.
		pc.BeforeConnect = func(_ context.Context, cc *pgx.ConnConfig) error {
			now, err := s.connConfig()
			if err == nil {
				*cc = *now
			}
			return err
		}
		s.pool, err = pgxpool.NewWithConfig(ctx, pc)
	}
	if err != nil {
		return nil, fmt.Errorf("opening %s: %w", t.name, err)
	}
	if err := s.call(ctx, "opening", func(ctx context.Context) error { return prepare(s, ctx) }); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// LogTo sets the logger for Watch's failures and recoveries. Call it before Watch.
func (s *Store) LogTo(log *slog.Logger) { s.log = log }

// call runs f until ctx is canceled, the call times out or the store is closed. Its error names the store.
func (s *Store) call(ctx context.Context, doing string, f func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, s.callTimeout)
	defer cancel()
	defer context.AfterFunc(s.life, cancel)()
	err := ctx.Err()
	if s.isClosed() {
		err = store.ErrClosed
	} else if err == nil {
		if err = f(limited); s.detectPooler(err) { // try again, now without the startup parameters
			err = f(limited)
		}
	}
	switch {
	case err == nil:
		return nil
	case errors.Is(err, store.ErrConflict) || errors.Is(err, store.ErrMissing): // a definite result
	case s.isClosed():
		err = store.ErrClosed
	case ctx.Err() != nil && !errors.Is(err, ctx.Err()):
		err = fmt.Errorf("%w (%w)", ctx.Err(), err)
	case ctx.Err() == nil && limited.Err() != nil:
		err = fmt.Errorf("timed out after %s: %w", s.callTimeout, err)
	}
	return fmt.Errorf("%s %s: %w", doing, s.target.name, explain(err))
}

// isClosed says whether Close was called.
func (s *Store) isClosed() bool { return s.life.Err() != nil }

// explained is a one-line error with a remedy.
type explained struct {
	error
	hint string
}

func (e explained) Error() string {
	return strings.Join(strings.Fields(e.error.Error()), " ") + e.hint
}

func (e explained) Unwrap() error { return e.error }

// explain adds a remedy to known PostgreSQL errors. pgx's errors contain no password.
func explain(err error) error {
	var pg *pgconn.PgError
	hint := ""
	if _, otherHost := errors.AsType[x509.HostnameError](err); otherHost {
		hint = "; use a host in url that the certificate names, or point sslrootcert at a file with only the " +
			"database's own CA: sslmode=verify-ca then skips this check, which it never does under the system's roots"
	} else if _, unknown := errors.AsType[x509.UnknownAuthorityError](err); unknown {
		hint = "; point sslrootcert in url at the CA that signed the database's certificate"
	}
	if errors.As(err, &pg) {
		switch pg.Code {
		case "42501": // insufficient_privilege
			hint = "; see docs/install/postgres.md for the privileges that the role needs"
		case "28P01", "28000": // invalid_password, invalid_authorization_specification
			hint = "; check url, passwordFile and the database's pg_hba.conf"
		case "25006": // read_only_sql_transaction
			hint = "; the database is a standby or is read-only"
		}
	}
	return explained{err, hint}
}

// Close cancels all calls and closes the connections. It does not wait for an unresponsive database.
func (s *Store) Close() error {
	s.closing.Do(func() {
		s.cancel()
		done := make(chan struct{})
		go func() {
			s.pool.Close()
			close(done)
		}()
		select {
		case <-done:
		case <-time.After(closeTimeout):
		}
	})
	return nil
}

// statements holds the store's SQL, with the schema name filled in.
type statements struct {
	load, create, replace                                             string
	acquire, giveUp                                                   string
	updateRecord, lockRecords, countRecords, insertRecord, drop, list string
	listen, writers, version                                          string

	// wrote begins the payload of each notification for a document that this handle has written. It has a random part
	// that identifies the handle, and the version follows it: "document RANDOM 42".
	wrote string
}

// newStatements builds the SQL. A change and its NOTIFY are one statement, and so one transaction.
func newStatements(t target) statements {
	// in fills in the placeholders, such as @schema.
	in := func(s string) string {
		return strings.NewReplacer("@schema", pgx.Identifier{t.schema}.Sanitize(), "@channel", t.channel(),
			"@most", strconv.Itoa(store.MaxStatusRecords), "@document", strconv.Itoa(store.MaxDocument),
			"@note", strconv.Itoa(store.MaxStatusRecord)).Replace(s)
	}
	// notifying adds the NOTIFY to a change of status records, and stored adds it to a change of the document.
	notifying := func(change string) string {
		return in(`WITH changed AS (` + change + ` RETURNING 1)
			SELECT pg_notify('@channel', '` + recordsPayload + `') FROM changed`)
	}
	wrote := documentPayload + rand.Text() + " "
	stored := func(change string) string {
		return in(`WITH changed AS (` + change + ` RETURNING version)
			SELECT pg_notify('@channel', '` + wrote + `' || version::text) FROM changed`)
	}
	return statements{
		wrote:   wrote,
		load:    in(`SELECT version, octet_length(data), CASE WHEN octet_length(data) <= @document THEN data END FROM @schema.document WHERE id = 1`),
		create:  stored(`INSERT INTO @schema.document (id, version, data) VALUES (1, $1, $2) ON CONFLICT DO NOTHING`),
		replace: stored(`UPDATE @schema.document SET version = $1, data = $2 WHERE id = 1 AND version = $3`),
		// The arguments of acquire are the holder and the lifetime in milliseconds. It returns the lease's holder,
		// whether the caller now has it, and whether another holder had it before the statement. "now" is that prior
		// state: if another has the lease, nothing is written. "new" takes or renews the lease, and the row lock
		// decides between concurrent takers. A lease can be asked for 60 s at most, so one with more than 61 s left
		// dates from before the clock was set back, and counts as expired.
		acquire: in(`WITH now AS (SELECT holder, holder <> $1 AND until > clock_timestamp()
				AND until <= clock_timestamp() + interval '61 seconds' AS taken FROM @schema.lease WHERE id = 1),
			new AS (INSERT INTO @schema.lease AS l (id, holder, until)
				SELECT 1, $1, clock_timestamp() + $2 * interval '1 millisecond' WHERE NOT EXISTS (SELECT FROM now WHERE taken)
				ON CONFLICT (id) DO UPDATE SET holder = excluded.holder, until = clock_timestamp() + $2 * interval '1 millisecond'
				WHERE l.holder = excluded.holder OR l.until <= clock_timestamp()
					OR l.until > clock_timestamp() + interval '61 seconds' RETURNING holder)
			SELECT holder, true, false FROM new UNION ALL SELECT holder, false, taken FROM now WHERE NOT EXISTS (SELECT FROM new)`),
		giveUp:       in(`DELETE FROM @schema.lease WHERE id = 1 AND holder = $1`),
		updateRecord: notifying(`UPDATE @schema.note SET data = $2 WHERE replica = $1`),
		lockRecords:  in(`LOCK TABLE @schema.note IN SHARE ROW EXCLUSIVE MODE`),
		countRecords: in(`SELECT count(*) FROM @schema.note WHERE replica <> $1`),
		insertRecord: notifying(`INSERT INTO @schema.note (replica, data) VALUES ($1, $2) ON CONFLICT (replica) DO UPDATE SET data = excluded.data`),
		drop:         notifying(`DELETE FROM @schema.note WHERE replica = $1`),
		list:         in(`SELECT left(replica, 300), octet_length(data), CASE WHEN octet_length(data) <= @note THEN data END FROM @schema.note LIMIT @most + 1`),
		listen:       in(`LISTEN @channel`),
		// poll compares the results of writers. xmin is the transaction that last wrote a row.
		writers: in(`SELECT concat((SELECT xmin FROM @schema.document)),
			concat((SELECT string_agg(xmin::text, ' ' ORDER BY replica) FROM @schema.note))`),
		version: in(`SELECT version FROM @schema.schema_version`),
	}
}

// asBytes requests large values in binary format, which is half the size of text.
const asBytes = pgx.QueryExecModeDescribeExec
