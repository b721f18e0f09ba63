package server

import (
	"fmt"
	"os"
	"runtime"
	"testing"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store/postgres"
	"github.com/chancery-project/chancery/ca/store/postgres/pgtest"
	"github.com/chancery-project/chancery/ca/store/storetest"
	"github.com/chancery-project/chancery/test/wait"
)

// TestStoreThatFlaps checks that a server sees other replicas' changes without waiting for its 10 s poll, that it stays
// ready and keeps its issuer while the store is unreachable, and that repeated outages leak no goroutines or file
// descriptors.
func TestStoreThatFlaps(t *testing.T) {
	const changes, flaps = 15, 40
	c := pgtest.New(t)
	db := c.Database(t)
	over := storetest.NewProxy(t, "unix", c.SocketFile())
	srv, stop := startedOn(t, fmt.Sprintf("{postgres: {url: %q}, sealingKey: state.key, replica: ca-1}", "postgres://"+pgtest.Admin+"@"+over.Addr+"/"+db), "")
	other, err := postgres.Open(t.Context(), postgres.Config{URL: c.URL(db, pgtest.Admin)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { other.Close() })
	followed := func() {
		t.Helper()
		var version uint64
		if err := replica.Change(t.Context(), other, srv.state.sealer, func(next *document.Document) error { version = next.Version; return nil }); err != nil {
			t.Fatal(err)
		}
		wait.Until(t, "the change is followed", func() bool { return srv.state.authority.Document().Version >= version })
	}
	left := changes
	wait.Until(t, "changes are followed: without Watch each of them takes 10 s", func() bool { followed(); left--; return left == 0 })

	goroutines := runtime.NumGoroutine()
	files := openFiles(t)
	for range flaps {
		over.Cut()
		srv.state.authority.Wake()
		wait.Until(t, "it is noticed", func() bool { _, why := srv.state.authority.Fresh(); return why != nil })
		if _, err := srv.state.authority.Signing.Issuer(); err != nil {
			t.Errorf("while the store is out of reach: %v", err)
		}
		if err := srv.readiness.ready(); err != nil {
			t.Errorf("while the store is out of reach it is not ready: %v", err)
		}
		over.Mend()
		followed()
	}
	wait.Until(t, "goroutines and files are as many as before", func() bool {
		return runtime.NumGoroutine() <= goroutines+flaps/2 && openFiles(t) <= files+flaps/2
	})
	t.Logf("%d goroutines and %d files before, %d and %d after", goroutines, files, runtime.NumGoroutine(), openFiles(t))
	stop()
}

func openFiles(t *testing.T) int {
	t.Helper()
	all, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		t.Fatal(err)
	}
	return len(all)
}
