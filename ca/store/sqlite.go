package store

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	_ "modernc.org/sqlite" // the driver "sqlite"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/sys"
)

// SQLite is the embedded store: a database file, held by one process.
type SQLite struct {
	db   *sql.DB
	path string
	lock *os.File    // the lock file, which keeps other processes out
	file os.FileInfo // of the database, as opened

	mu            sync.Mutex     // guards the next four
	changed       notify.Guarded // notified at the next change
	version       uint64         // of the last document that this handle wrote
	recordChanges uint64         // counts the changes of status records
	lease         lease

	closing sync.Once
	closed  chan struct{} // closed by Close
}

// OpenSQLite opens an existing database; ErrMissing if there is none, ErrLocked if another process holds it.
func OpenSQLite(ctx context.Context, path string) (*SQLite, error) {
	if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("opening state %s: %w", path, ErrMissing)
	}
	return openSQLite(ctx, path)
}

// CreateSQLite opens a database, creating the file with mode 0600 if it does not exist.
func CreateSQLite(ctx context.Context, path string) (*SQLite, error) {
	f, err := sys.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600) // SQLite itself would follow the umask
	if err != nil {
		return nil, fmt.Errorf("creating state: %w", err)
	}
	f.Close()
	return openSQLite(ctx, path)
}

// openSQLite takes the lock, opens the database file, and creates any missing tables.
func openSQLite(ctx context.Context, path string) (*SQLite, error) {
	lock, err := lockFile(path + ".lock")
	if err != nil {
		return nil, fmt.Errorf("opening state %s: %w", path, err)
	}
	abs, err := filepath.Abs(path)
	var file os.FileInfo
	if err == nil {
		file, err = identify(path)
	}
	var db *sql.DB
	if err == nil {
		const options = "?mode=rw&_pragma=synchronous(FULL)&_pragma=busy_timeout(5000)"
		db, err = sql.Open("sqlite", (&url.URL{Scheme: "file", Path: abs}).String()+options)
	}
	if err != nil {
		sys.Unlock(lock)
		return nil, fmt.Errorf("opening state %s: %w", path, err)
	}
	db.SetMaxOpenConns(1)
	s := &SQLite{db: db, path: path, lock: lock, file: file, closed: make(chan struct{})}
	const schema = `CREATE TABLE IF NOT EXISTS document (id INTEGER PRIMARY KEY CHECK (id = 1), version INTEGER NOT NULL, data BLOB NOT NULL);` + recordSchema + rowSchema
	if err = checkOpened(ctx, db, file); err == nil {
		_, err = db.ExecContext(ctx, `PRAGMA journal_mode = WAL;`+schema) // the file keeps the mode
	}
	if err != nil {
		s.Close()
		return nil, fmt.Errorf("opening state %s: %w", path, err)
	}
	return s, nil
}

// lockFile takes an advisory lock that the kernel drops with the process, and writes the owner into the file.
func lockFile(path string) (*os.File, error) {
	f, err := sys.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := sys.TryLock(f); err != nil {
		owner := make([]byte, 20)
		n, _ := f.Read(owner)
		f.Close()
		return nil, fmt.Errorf("%w (pid %s)", ErrLocked, strings.TrimSpace(string(owner[:n])))
	}
	if err := f.Truncate(0); err == nil {
		_, err = f.WriteAt([]byte(strconv.Itoa(os.Getpid())+"\n"), 0)
		if err != nil {
			f.Close()
			return nil, err
		}
	}
	return f, nil
}

// Load implements Document.
func (s *SQLite) Load(ctx context.Context) (data []byte, version uint64, err error) {
	var size int64
	err = s.db.QueryRowContext(ctx, `SELECT iif(length(data) <= ?, data, NULL), length(data), version FROM document WHERE id = 1`, MaxDocument).
		Scan(&data, &size, &version)
	if lost := s.checkFile(); lost != nil {
		err = lost
	} else if errors.Is(err, sql.ErrNoRows) {
		err = ErrMissing
	} else if err == nil && size > MaxDocument {
		err = fmt.Errorf("document is too large: %d bytes (limit %d)", size, MaxDocument)
	}
	if err != nil {
		return nil, 0, fmt.Errorf("loading document from %s: %w", s.path, s.why(ctx, err))
	}
	return data, version, nil
}

// Create implements Document.
func (s *SQLite) Create(ctx context.Context, version uint64, data []byte) error {
	if err := CheckDocument(0, version, data); err != nil {
		return fmt.Errorf("creating document in %s: %w", s.path, err)
	}
	return s.change(ctx, version, "creating",
		`INSERT INTO document (id, version, data) VALUES (1, ?, ?) ON CONFLICT DO NOTHING`, version, Blob(data))
}

// Replace implements Document. After an error other than ErrConflict, call Load to learn whether the write happened.
func (s *SQLite) Replace(ctx context.Context, old, next uint64, data []byte) error {
	if err := CheckDocument(old, next, data); err != nil {
		return fmt.Errorf("replacing document in %s: %w", s.path, err)
	}
	return s.change(ctx, next, "replacing",
		`UPDATE document SET version = ?, data = ? WHERE id = 1 AND version = ?`, next, Blob(data), old)
}

// change runs a statement that stores a version of the document, and wakes the watchers. If the statement changes no
// row, another write came first, and change returns ErrConflict. doing names the operation in errors.
func (s *SQLite) change(ctx context.Context, version uint64, doing, statement string, args ...any) error {
	var res sql.Result
	err := durable.Do(durable.Step{Kind: durable.Commit, Path: s.path}, func(int) (err error) {
		if err := s.checkFile(); err != nil {
			return err
		}
		res, err = s.db.ExecContext(ctx, statement, args...)
		return err
	})
	var n int64
	if err == nil {
		n, err = res.RowsAffected()
	}
	if err == nil && n != 1 {
		err = ErrConflict
	}
	if err != nil {
		return fmt.Errorf("%s document in %s: %w", doing, s.path, s.why(ctx, err))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.version = max(s.version, version)
	s.changed.Notify()
	return nil
}

// Close closes the database and releases the lock.
func (s *SQLite) Close() (err error) {
	s.closing.Do(func() {
		close(s.closed)
		err = errors.Join(s.db.Close(), sys.Unlock(s.lock))
	})
	return err
}

// checkFile returns an error if the open database is no longer on disk. SQLite itself would carry on until it is closed.
func (s *SQLite) checkFile() error {
	now, err := os.Stat(s.path)
	if errors.Is(err, os.ErrNotExist) || (err == nil && !os.SameFile(s.file, now)) {
		return errors.New("the file was deleted or replaced; run `chancery state export -o FILE` before you " +
			"stop this server (docs/operate/recovery.md)")
	}
	return err
}
