package state

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"syscall"

	"github.com/chancery-project/chancery/ca/backup"
	"github.com/chancery-project/chancery/cmd/chancery/cli"
	"github.com/chancery-project/chancery/internal/sys"
)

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
