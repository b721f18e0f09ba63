package postgres_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/ca/store/postgres"
	"github.com/chancery-project/chancery/ca/store/postgres/pgtest"
	"github.com/chancery-project/chancery/ca/store/storetest"
	"github.com/chancery-project/chancery/test/wait"
)

// fromDocs returns the statements in docs/install/postgres.md, block by block.
func fromDocs(t *testing.T) [][]string {
	t.Helper()
	data, err := os.ReadFile("../../../docs/install/postgres.md")
	if err != nil {
		t.Fatal(err)
	}
	var all [][]string
	for i, block := range strings.Split(string(data), "```") {
		text, ok := strings.CutPrefix(block, "sql\n")
		if i%2 == 0 || !ok {
			continue
		}
		var statements []string
		for s := range strings.SplitSeq(text, ";") {
			if s = strings.TrimSpace(s); s != "" {
				statements = append(statements, s)
			}
		}
		all = append(all, statements)
	}
	if len(all) != 3 {
		t.Fatalf("docs/install/postgres.md has %d blocks of SQL", len(all))
	}
	return all
}

// TestSetUpOfTheDocs checks that the single-role setup in docs/install/postgres.md gives a working store.
func TestSetUpOfTheDocs(t *testing.T) {
	c := pgtest.New(t)
	c.Exec(t, "postgres", fromDocs(t)[0]...)
	s := create(t, c.URL("chancery", "chancery"))
	if err := s.Create(t.Context(), 1, []byte("one")); err != nil {
		t.Fatal(err)
	}
	again, err := postgres.Open(t.Context(), postgres.Config{URL: c.URL("chancery", "chancery")})
	if err != nil {
		t.Fatal(err)
	}
	defer again.Close()
	if data, v, err := again.Load(t.Context()); err != nil || v != 1 || string(data) != "one" {
		t.Errorf("version %d, %q, %v", v, data, err)
	}
}

// TestPrivilegesOfTheDocs checks that the privileges listed in docs/install/postgres.md are sufficient for the store
// contract, and that each one is necessary.
func TestPrivilegesOfTheDocs(t *testing.T) {
	c := pgtest.New(t)
	c.Exec(t, "postgres", fromDocs(t)[1]...)
	rights := fromDocs(t)[2]
	database := func(t *testing.T, rights []string) (server string) {
		t.Helper()
		db := c.Database(t)
		c.Exec(t, "postgres", "ALTER DATABASE "+db+" OWNER TO chancery_owner")
		create(t, c.URL(db, "chancery_owner")).Close()
		owner := c.Connect(t, db, "chancery_owner")
		defer owner.Close(t.Context())
		for _, r := range rights {
			if _, err := owner.Exec(t.Context(), r); err != nil {
				t.Fatalf("%s: %v", r, err)
			}
		}
		return c.URL(db, "chancery")
	}
	t.Run("with all of them", func(t *testing.T) {
		storetest.Run(t, storetest.Config{
			Name: "PostgreSQL ",
			New: func(t *testing.T) func(*testing.T) store.Store {
				url := database(t, rights)
				return func(t *testing.T) store.Store {
					s, err := postgres.Open(t.Context(), postgres.Config{URL: url})
					if err != nil {
						t.Fatal(err)
					}
					return s
				}
			},
		})
	})
	for _, less := range withoutEachPrivilege(rights) {
		t.Run("without "+less.what, func(t *testing.T) {
			s, err := postgres.Open(t.Context(), postgres.Config{URL: database(t, less.privileges)})
			if err == nil {
				defer s.Close()
				_, _, loaded := s.Load(t.Context())
				if errors.Is(loaded, store.ErrMissing) {
					loaded = nil
				}
				err = errors.Join(loaded, s.Create(t.Context(), 1, []byte("x")), s.Replace(t.Context(), 1, 2, []byte("y")),
					s.PutStatusRecord(t.Context(), "a", nil), s.PutStatusRecord(t.Context(), "a", nil), s.DeleteStatusRecord(t.Context(), "a"))
				_, _, held := s.Acquire(t.Context(), "a", 1e9)
				_, _, again := s.Acquire(t.Context(), "a", 1e9)
				_, listed := s.StatusRecords(t.Context())
				err = errors.Join(err, held, again, listed, s.GiveUp(t.Context(), "a"))
				_, written := s.WriteShard(t.Context(), store.ShardWrite{})
				if prepared := s.PrepareRows(t.Context()); (prepared == nil) != (written == nil) {
					t.Errorf("preparing rows: %v; writing them: %v", prepared, written)
				}
				err = errors.Join(err, written)
			}
			if err == nil || !strings.Contains(err.Error(), "permission denied") || !strings.Contains(err.Error(), "docs/install/postgres.md") {
				t.Errorf("got %v", err)
			}
		})
	}
	t.Run("it cannot make or drop tables", func(t *testing.T) {
		url := database(t, rights)
		_, err := postgres.Create(t.Context(), postgres.Config{URL: url, Schema: "other"})
		if err == nil || !strings.Contains(err.Error(), "permission denied") || !strings.Contains(err.Error(), "owns") {
			t.Errorf("making tables: %v", err)
		}
		// the tables exist, so this needs no further privileges
		s, err := postgres.Create(t.Context(), postgres.Config{URL: url})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		for _, statement := range []string{"DELETE FROM chancery.document RETURNING ''", "UPDATE chancery.schema_version SET version = 7 RETURNING ''", "DROP TABLE chancery.note"} {
			if _, err := s.Query(t.Context(), statement); err == nil || (!strings.Contains(err.Error(), "permission denied") && !strings.Contains(err.Error(), "must be owner")) {
				t.Errorf("%s: %v", statement, err)
			}
		}
	})
}

// less is a list of SQL statements that grants all privileges but one.
type less struct {
	what       string
	privileges []string
}

// withoutEachPrivilege returns one variant of rights per privilege, with that privilege revoked.
func withoutEachPrivilege(rights []string) (all []less) {
	for i, statement := range rights {
		statement = statement[strings.Index(statement, "GRANT"):]
		list, on, _ := strings.Cut(strings.TrimPrefix(statement, "GRANT "), " ON ")
		for _, right := range strings.Split(list, ", ") {
			for _, object := range strings.Split(on[:strings.Index(on, " TO ")], ", ") {
				without := append(append([]string{}, rights[:i]...), statement, fmt.Sprintf("REVOKE %s ON %s FROM chancery", right, object))
				all = append(all, less{right + " on " + object, append(without, rights[i+1:]...)})
			}
		}
	}
	return all
}

// TestInvariant11OpenDoesNotCreate checks that Open fails on a missing schema or database, and does not create it.
func TestInvariant11OpenDoesNotCreate(t *testing.T) {
	c := pgtest.Shared(t)
	url := c.URL(c.Database(t), pgtest.Admin)
	for range 2 {
		_, err := postgres.Open(t.Context(), postgres.Config{URL: url})
		if !errors.Is(err, store.ErrMissing) || !strings.Contains(err.Error(), c.Socket) || !strings.Contains(err.Error(), "authority init") {
			t.Errorf("got %v", err)
		}
	}
	s := create(t, url) // creates the tables, but no document
	if _, _, err := s.Load(t.Context()); !errors.Is(err, store.ErrMissing) {
		t.Errorf("got %v", err)
	}
	if _, err := postgres.Open(t.Context(), postgres.Config{URL: url, Schema: "other"}); !errors.Is(err, store.ErrMissing) {
		t.Errorf("another schema: %v", err)
	}
	if _, err := postgres.Open(t.Context(), postgres.Config{URL: c.URL("nonexistent", pgtest.Admin)}); err == nil || errors.Is(err, store.ErrMissing) || !strings.Contains(err.Error(), "nonexistent") {
		t.Errorf("a database that is not there: %v", err)
	}
}

// TestSchemasAreApart checks that stores in different schemas of one database have separate documents, status records
// and leases.
func TestSchemasAreApart(t *testing.T) {
	c := pgtest.Shared(t)
	url := c.URL(c.Database(t), pgtest.Admin)
	var all []*postgres.Store
	for _, schema := range []string{"one", strings.Repeat("b", 63)} {
		s, err := postgres.Create(t.Context(), postgres.Config{URL: url, Schema: schema})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		if err := s.Create(t.Context(), 1, []byte(schema)); err != nil {
			t.Error(err)
		}
		if err := s.PutStatusRecord(t.Context(), schema, nil); err != nil {
			t.Error(err)
		}
		if held, by, err := s.Acquire(t.Context(), schema, 1e9); !held || err != nil {
			t.Errorf("held by %q, %v", by, err)
		}
		all = append(all, s)
	}
	for _, s := range all {
		if records, err := s.StatusRecords(t.Context()); err != nil || len(records) != 1 {
			t.Errorf("%d notes, %v", len(records), err)
		}
	}
}

// Concurrent callers create the tables once, and apply an upgrade once.
func TestConcurrentMigrations(t *testing.T) {
	c := pgtest.Shared(t)
	url := c.URL(c.Database(t), pgtest.Admin)
	all := func(open func() (*postgres.Store, error)) {
		t.Helper()
		var wg sync.WaitGroup
		for range 8 {
			wg.Go(func() {
				s, err := open()
				if err != nil {
					t.Error(err)
					return
				}
				s.Close()
			})
		}
		wg.Wait()
	}
	all(func() (*postgres.Store, error) { return postgres.Create(t.Context(), postgres.Config{URL: url}) })
	s := create(t, url)
	if err := s.Create(t.Context(), 1, []byte("one")); err != nil {
		t.Fatal(err)
	}
	// Simulate a newer binary, with migrations that would fail if applied twice.
	restore := postgres.WithMigrations(`ALTER TABLE @schema.document ADD COLUMN more integer NOT NULL DEFAULT 7`, `CREATE TABLE @schema.more (id integer); INSERT INTO @schema.more VALUES (7)`)
	defer restore()
	all(func() (*postgres.Store, error) { return postgres.Open(t.Context(), postgres.Config{URL: url}) })
	if more, err := s.Query(t.Context(), `SELECT count(*)::text || ' ' || (SELECT more FROM chancery.document) FROM chancery.more`); more != "1 7" || err != nil {
		t.Errorf("%q, %v", more, err)
	}
	// The older binary keeps working while it runs, but cannot open the store again.
	restore()
	if err := s.Replace(t.Context(), 1, 2, []byte("two")); err != nil {
		t.Error(err)
	}
	for name, open := range map[string]func() (*postgres.Store, error){
		"Open":   func() (*postgres.Store, error) { return postgres.Open(t.Context(), postgres.Config{URL: url}) },
		"Create": func() (*postgres.Store, error) { return postgres.Create(t.Context(), postgres.Config{URL: url}) },
	} {
		if _, err := open(); err == nil || !strings.Contains(err.Error(), "version 3 was written by a newer chancery; this binary supports version 1") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestMigrationThatFails checks that a failed schema migration is rolled back completely.
func TestMigrationThatFails(t *testing.T) {
	c := pgtest.Shared(t)
	url := c.URL(c.Database(t), pgtest.Admin)
	restore := postgres.WithMigrations(`CREATE TABLE @schema.more (id integer)`, `SELECT 1/0`)
	defer restore()
	if _, err := postgres.Create(t.Context(), postgres.Config{URL: url}); err == nil || !strings.Contains(err.Error(), "division by zero") {
		t.Errorf("got %v", err)
	}
	restore()
	if _, err := postgres.Open(t.Context(), postgres.Config{URL: url}); !errors.Is(err, store.ErrMissing) {
		t.Errorf("afterwards: %v", err)
	}
	create(t, url)
}

// TestWrongPassword checks that a wrong password appears neither in the error nor in PostgreSQL's log, and that the
// password can be changed while the store is open.
func TestWrongPassword(t *testing.T) {
	c := pgtest.New(t)
	ca := c.TLS(t)
	c.Exec(t, "postgres", fromDocs(t)[0]...)
	c.Exec(t, "postgres", "ALTER ROLE chancery PASSWORD 'right'")
	file := filepath.Join(t.TempDir(), "password")
	config := postgres.Config{URL: fmt.Sprintf("postgres://chancery@localhost:%d/chancery?sslmode=verify-full&channel_binding=require&sslrootcert=%s", c.Port, ca), PasswordFile: file}
	write := func(password string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(password+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("hunter2")
	_, err := postgres.Create(t.Context(), config)
	if err == nil || strings.Contains(err.Error(), "hunter2") || !strings.Contains(err.Error(), "password authentication failed") || !strings.Contains(err.Error(), "passwordFile") {
		t.Errorf("got %v", err)
	}
	if strings.Contains(c.Log(t), "hunter2") {
		t.Error("PostgreSQL's log has it")
	}
	write("right")
	s, err := postgres.Create(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if used, err := s.Query(t.Context(), `SELECT ssl::text FROM pg_catalog.pg_stat_ssl WHERE pid = pg_backend_pid()`); used != "true" || err != nil {
		t.Errorf("TLS: %q, %v", used, err)
	}
	// Change the password while the store is open.
	c.Exec(t, "postgres", "ALTER ROLE chancery PASSWORD 'new'", "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'chancery'")
	write("new")
	wait.Until(t, "calls work with the new password", func() bool { _, _, err := s.Load(t.Context()); return errors.Is(err, store.ErrMissing) })
}

// TestTLS checks that each sslmode enforces what it should: TLS, a certificate from the configured CA, and a matching
// host name.
func TestTLS(t *testing.T) {
	c := pgtest.New(t)
	name := fmt.Sprintf("postgres://admin@localhost:%d/postgres", c.Port)
	address := fmt.Sprintf("postgres://admin@127.0.0.1:%d/postgres", c.Port)
	open := func(url string) error {
		s, err := postgres.Open(t.Context(), postgres.Config{URL: url})
		if err == nil {
			s.Close()
		}
		return err
	}
	if err := open(address + "?sslmode=require"); err == nil || !strings.Contains(err.Error(), "TLS") {
		t.Errorf("a server without TLS: %v", err)
	}
	ca := c.TLS(t)
	other := pgtest.New(t).TLS(t)
	c.Exec(t, "postgres", "ALTER ROLE admin PASSWORD 'right'")
	t.Setenv("PGPASSWORD", "right")
	for _, tc := range []struct{ url, want string }{
		// this error means that the connection succeeded
		{name + "?sslmode=verify-full&sslrootcert=" + ca, "no Chancery tables"},
		{address + "?sslmode=verify-ca&sslrootcert=" + ca, "no Chancery tables"},
		{address + "?sslmode=require", "no Chancery tables"},
		{address + "?sslmode=verify-full&sslrootcert=" + ca, "127.0.0.1"}, // the certificate is for localhost
		{name + "?sslmode=verify-full", "certificate"},
		{name + "?sslmode=verify-full&sslrootcert=" + other, "at the CA that signed"},
		{name + "?sslmode=verify-ca&sslrootcert=" + other, "certificate"},
	} {
		wait.Until(t, tc.url+" says "+tc.want, func() bool { err := open(tc.url); return err != nil && strings.Contains(err.Error(), tc.want) })
	}
}
