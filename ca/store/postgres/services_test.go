package postgres_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/ca/store/postgres"
	"github.com/chancery-project/chancery/ca/store/postgres/pgtest"
	"github.com/chancery-project/chancery/ca/store/storetest"
	"github.com/chancery-project/chancery/test/process"
)

func roundTrip(t *testing.T, s *postgres.Store) {
	t.Helper()
	ctx := t.Context()
	err := errors.Join(s.Create(ctx, 1, []byte("one")), s.Replace(ctx, 1, 2, []byte("two")), s.PutStatusRecord(ctx, "a", []byte("note")))
	data, _, loadErr := s.Load(ctx)
	records, notesErr := s.StatusRecords(ctx)
	held, _, holdErr := s.Acquire(ctx, "a", time.Minute)
	if err := errors.Join(err, loadErr, notesErr, holdErr); err != nil || string(data) != "two" || string(records["a"]) != "note" || !held {
		t.Fatalf("%q, %q, %v: %v", data, records, held, err)
	}
	if err := s.Replace(ctx, 1, 3, data); !errors.Is(err, store.ErrConflict) {
		t.Errorf("a stale write: %v", err)
	}
}

func TestSilentFirstHostAndLongPassword(t *testing.T) {
	c := pgtest.Shared(t)
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	file := filepath.Join(t.TempDir(), "password")
	if err := errors.Join(err, os.WriteFile(file, bytes.Repeat([]byte("x"), 4000), 0o600)); err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	url := fmt.Sprintf("postgres://%s@/%s?host=127.0.0.1,%s&port=%d,%d", pgtest.Admin, c.Database(t), c.Socket, silent.Addr().(*net.TCPAddr).Port, c.Port)
	s, err := postgres.Create(t.Context(), postgres.Config{URL: url, PasswordFile: file})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	roundTrip(t, s)
}

func TestPgBouncer(t *testing.T) {
	c := pgtest.Shared(t)
	program := process.Tool(t, "pgbouncer")
	for _, mode := range []string{"session", "transaction"} {
		t.Run(mode, func(t *testing.T) {
			addr := process.FreeAddr(t)
			db := c.Database(t)
			file := filepath.Join(t.TempDir(), "pgbouncer.ini")
			c.Exec(t, db, "ALTER DATABASE "+db+" SET synchronous_commit = off")
			host, port, _ := net.SplitHostPort(addr)
			direct := storetest.NewProxy(t, "unix", c.SocketFile()) // PgBouncer's user cannot open the socket
			config := fmt.Sprintf(`[databases]
* = host=%s user=%s
[pgbouncer]
listen_addr = %s
listen_port = %s
unix_socket_dir =
auth_type = any
pool_mode = %s
server_reset_query_always = 1
`, strings.Replace(direct.Addr, ":", " port=", 1), pgtest.Admin, host, port, mode)
			if os.Getuid() == 0 {
				config += "user = nobody\n"
			}
			cmd := exec.CommandContext(t.Context(), program, file)
			cmd.Stderr = t.Output()
			if err := errors.Join(os.WriteFile(file, []byte(config), 0o600), cmd.Start()); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { cmd.Wait() })
			var s *postgres.Store
			process.Eventually(t, process.Timeout, "the store opens", func() (err error) {
				s, err = postgres.Create(t.Context(), postgres.Config{URL: "postgres://" + pgtest.Admin + "@" + addr + "/" + db})
				return err
			})
			defer s.Close()
			roundTrip(t, s)
			if got, err := s.Query(t.Context(), "SHOW synchronous_commit"); got != "on" {
				t.Errorf("synchronous_commit is %q: %v", got, err)
			}
			checkWatch(t, s)
		})
	}
}

// checkWatch shows that a watch reports each kind of change.
func checkWatch(t *testing.T, s *postgres.Store) {
	var documents, records atomic.Int32
	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	watching.Go(func() { s.WatchEach(ctx, func() { documents.Add(1) }, func() { records.Add(1) }) })
	await := func(what string, count *atomic.Int32, want int32) {
		process.Eventually(t, process.Timeout, what, func() error {
			if got := count.Load(); got != want {
				return fmt.Errorf("%d reports, want %d", got, want)
			}
			return nil
		})
	}
	await("the watch starts", &records, 1)
	for i := range int32(3) {
		data, version, err := s.Load(ctx)
		if err := errors.Join(err, s.Replace(ctx, version, version+1, data)); err != nil {
			t.Fatal(err)
		}
		await("a new document is reported", &documents, 2+i)
		if err := s.PutStatusRecord(ctx, "a", []byte{byte(i)}); err != nil {
			t.Fatal(err)
		}
		await("a new note is reported", &records, 2+i)
	}
}
