package state

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/ca/backup"
	"github.com/chancery-project/chancery/internal/sys"
)

// planFiles returns the directories that the import creates, and an error if it could not write one of its files.
func (r *restoring) planFiles() (missing []string, err error) {
	settings := r.settings.Storage.Store()
	if _, err := os.Stat(r.settings.State.Dir); err != nil && settings.Shared() {
		// Without that directory, not even a dry run can open a shared store.
		return nil, fmt.Errorf("state.dir: %w; create that directory", err)
	}
	// A file in appended is written in place, so it must be writable itself. A file in replaced, like any missing file,
	// needs a writable directory instead.
	appended := []string{r.settings.AuditLog}
	if !settings.Shared() {
		appended = append(appended, r.settings.State.SQLite, r.settings.State.SQLite+".lock")
	}
	replaced := []string{settings.MarkFile(), settings.Beside("roots.pem")}
	for _, path := range slices.Concat(appended, replaced) {
		info, statErr := os.Stat(path)
		var problem error
		switch dir := filepath.Dir(path); {
		case statErr == nil && info.IsDir():
			problem = errors.New("it is a directory")
		case statErr == nil && slices.Contains(appended, path):
			problem = sys.Access(path, canWrite)
		case statErr != nil && !errors.Is(statErr, fs.ErrNotExist):
			problem = statErr
		default:
			parent := existingParent(dir)
			if problem = sys.Access(parent, canWrite); parent != dir && !slices.Contains(missing, dir) {
				missing = append(missing, dir)
			}
		}
		if problem != nil && err == nil {
			err = fmt.Errorf("cannot write %s: %w", path, problem)
		}
	}
	return missing, err
}

// canWrite is W_OK of access(2).
const canWrite = 2

// existingParent returns dir, or its nearest ancestor that exists.
func existingParent(dir string) string {
	for {
		if _, err := os.Lstat(dir); err == nil || dir == filepath.Dir(dir) {
			return dir
		}
		dir = filepath.Dir(dir)
	}
}

// readInput reads an export from a file, from standard input, or from the pipe of a process substitution.
func readInput(ctx context.Context, path string, stdin io.Reader) ([]byte, error) {
	if path == "-" || path == "/dev/stdin" {
		return readStream(ctx, stdin)
	}
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // do not block on a FIFO
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	inherited := strings.HasPrefix(path, "/dev/fd/") || strings.HasPrefix(path, "/proc/self/fd/")
	if !info.Mode().IsRegular() && (!inherited || info.Mode().Type() != fs.ModeNamedPipe) {
		return nil, fmt.Errorf("%s is not a regular file; use - to read standard input", path)
	}
	return readStream(ctx, f)
}

// readStream returns when ctx is canceled, although a read of standard input cannot be interrupted.
func readStream(ctx context.Context, in io.Reader) ([]byte, error) {
	if f, ok := in.(*os.File); ok {
		if _, _, terminal := sys.TerminalSize(f); terminal {
			return nil, errors.New("standard input is a terminal; pipe the export into the command, or name its file")
		}
	}
	return cli.Interruptible(ctx, func() ([]byte, error) { return backup.ReadExport(in) })
}
