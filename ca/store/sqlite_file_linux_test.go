package store

import (
	"errors"
	"os"
	"testing"

	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/internal/testenv"
)

func TestRootOpensNoDatabaseThroughAnotherUsersLink(t *testing.T) {
	testenv.NeedRoot(t)
	const user = 54321
	for _, name := range []string{"state.db", "state.db.lock", "state.db-wal", "state.db-shm", "state.db-journal"} {
		t.Run(name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			if err := errors.Join(os.WriteFile("private", nil, 0o600), os.Mkdir("home", 0o700),
				os.Chown("home", user, user), os.Symlink("../private", "home/"+name),
				os.Lchown("home/"+name, user, user)); err != nil {
				t.Fatal(err)
			}
			sys.KeepOwner("home")
			for _, open := range []func() (*SQLite, error){
				func() (*SQLite, error) { return OpenSQLite(t.Context(), "home/state.db") },
				func() (*SQLite, error) { return CreateSQLite(t.Context(), "home/state.db") },
			} {
				if s, err := open(); err == nil { // SQLite removes some side files that it does not expect
					s.Close()
				} else if name == "state.db" && !errors.Is(err, sys.ErrOtherUsersLink) {
					t.Error(err)
				}
			}
			info, err := os.Stat("private")
			if err != nil {
				t.Fatal(err)
			}
			if id, _ := sys.IDOf(info); info.Size() != 0 || id.UID != 0 {
				t.Errorf("root's file has %d bytes and belongs to %d", info.Size(), id.UID)
			}
		})
	}
}

func TestDatabaseThatWasSwappedWhileOpeningIsNoticed(t *testing.T) {
	t.Chdir(t.TempDir())
	s, err := CreateSQLite(t.Context(), "state.db")
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	other, err := os.Stat("state.db.lock")
	if err != nil {
		t.Fatal(err)
	}
	if checkOpened(t.Context(), s.db, other) == nil {
		t.Error("another file passes for the database")
	}
	var mode string
	if err := s.db.QueryRow(`PRAGMA journal_mode`).Scan(&mode); err != nil || mode != "wal" {
		t.Errorf("the journal mode is %q (%v)", mode, err)
	}
}
