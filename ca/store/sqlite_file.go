package store

import (
	"context"
	"database/sql"
	"errors"
	"io/fs"
	"os"
	"syscall"

	"github.com/chancery-project/chancery/internal/sys"
)

// SQLite opens its files by name and follows any symlink, so root could be led to write another database; see
// sys.ErrOtherUsersLink. The file is therefore first opened safely (identify), and compared with the one that SQLite
// has opened before anything is written (checkOpened). The side files, such as the write-ahead log, need no check:
// SQLite follows no link to them, and as root gives them the database's owner.

// identify returns the file that path safely leads to. The caller holds the lock file, because closing a descriptor
// drops the locks that SQLite has on the same file.
func identify(path string) (fs.FileInfo, error) {
	f, err := sys.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // do not block on a FIFO
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return f.Stat()
}

// checkOpened fails unless db has opened the given file.
func checkOpened(ctx context.Context, db *sql.DB, want fs.FileInfo) error {
	var resolved string
	if err := db.QueryRowContext(ctx, `PRAGMA database_list`).Scan(new(int), new(string), &resolved); err != nil {
		return err
	}
	got, err := os.Lstat(resolved)
	if err == nil && !os.SameFile(want, got) {
		err = errors.New("the file was replaced while it was being opened")
	}
	return err
}
