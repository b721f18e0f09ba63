package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/infile"
)

// maxCopy bounds what ReadCopy copies, in bytes of database and write-ahead log each.
const maxCopy = 256 << 20

// ErrChanging means that the database changed during every attempt to copy it.
var ErrChanging = errors.New("database is being written to")

// ReadCopy calls f with a copy of a database and its write-ahead log in a private temporary directory. It neither takes
// the lock nor writes to the database's directory, so it needs only read permission and works while a server runs. It
// returns ErrMissing as OpenSQLite and Load do.
func ReadCopy(ctx context.Context, path string, f func(*SQLite) error) error {
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("reading state %s: %w", path, ErrMissing)
	}
	dir, err := os.MkdirTemp("", "chancery-state-")
	if err != nil {
		return fmt.Errorf("reading state %s: %w", path, err)
	}
	defer os.RemoveAll(dir)
	tmp := filepath.Join(dir, "state.db")
	if err := copyStill(ctx, path, tmp); err != nil {
		return fmt.Errorf("reading state %s: %w", path, err)
	}
	s, err := OpenSQLite(ctx, tmp)
	if err != nil {
		return fmt.Errorf("reading a copy of state %s: %w", path, err)
	}
	defer s.Close()
	if err = f(s); errors.Is(err, ErrMissing) {
		err = fmt.Errorf("reading state %s: %w", path, ErrMissing) // not the copy's name
	}
	return err
}

// copyStill copies the database and its log while neither changes, so that the copy is consistent.
func copyStill(ctx context.Context, from, to string) error {
	const tries = 5
	for range tries {
		before := stateOfFiles(from)
		if err := copyFile(from, to); err != nil {
			return err
		}
		if err := copyFile(from+"-wal", to+"-wal"); errors.Is(err, fs.ErrNotExist) {
			os.Remove(to + "-wal") // from an earlier attempt
		} else if err != nil {
			return err
		}
		if stateOfFiles(from) == before {
			return nil
		}
		if !clock.Sleep(ctx, 50*time.Millisecond) {
			return ctx.Err()
		}
	}
	return ErrChanging
}

// fileState is the file metadata that reveals a change.
type fileState struct {
	size int64
	time time.Time
}

func stateOfFiles(path string) (all [2]fileState) {
	for i, p := range []string{path, path + "-wal"} {
		if info, err := os.Stat(p); err == nil {
			all[i] = fileState{info.Size(), info.ModTime()}
		}
	}
	return all
}

func copyFile(from, to string) error {
	in, err := infile.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	n, err := io.Copy(out, io.LimitReader(in, maxCopy+1))
	if err = errors.Join(err, out.Close()); err != nil {
		return err
	}
	if n > maxCopy {
		return fmt.Errorf("%s is larger than %d bytes", from, int64(maxCopy))
	}
	return nil
}
