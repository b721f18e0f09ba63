// Package infile opens and reads input files without blocking on a FIFO, reading a device or exceeding a size limit.
//
// A path must name a regular file, the null device, or a descriptor that the process inherited, such as /dev/stdin or
// the pipe of a shell's process substitution. Symbolic links are followed.
package infile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/chancery-project/chancery/internal/sys"
)

// ErrNotRegular is the cause of the error for a FIFO, socket or device.
var ErrNotRegular = errors.New("not a regular file")

// TooLargeError is the error for a file above its size limit.
type TooLargeError struct {
	Path  string
	Limit int
}

// Error names the file and the limit.
func (e *TooLargeError) Error() string {
	return fmt.Sprintf("%s is larger than %d bytes", e.Path, e.Limit)
}

// Inherited reports whether a path names a descriptor of this process. Its contents may be readable only once.
func Inherited(path string) bool {
	return path == "/dev/stdin" || slices.Contains([]string{"/dev/fd", "/proc/self/fd"}, filepath.Dir(path))
}

// Open opens a file for reading. Its errors are of type *fs.PathError.
func Open(path string) (*os.File, error) { return open(path, os.OpenFile) }

// OpenGuarded is like Open, but root does not follow another user's symlink.
func OpenGuarded(path string) (*os.File, error) { return open(path, sys.OpenFile) }

// OpenRegular is like Open, but accepts only a regular file. It is for files that are read repeatedly.
func OpenRegular(path string) (*os.File, error) { return openRegular(path, os.OpenFile) }

// opener is os.OpenFile or sys.OpenFile.
type opener func(string, int, fs.FileMode) (*os.File, error)

func open(path string, openFile opener) (*os.File, error) {
	if Inherited(path) || path == os.DevNull {
		return os.Open(path)
	}
	return openRegular(path, openFile)
}

func openRegular(path string, openFile opener) (*os.File, error) {
	// Opening a device can have side effects, so it is refused first. The second check covers a swap in between.
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return nil, notRegular(path, info)
	}
	f, err := openFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // opening a FIFO would otherwise block
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = notRegular(path, info)
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

func notRegular(path string, info fs.FileInfo) error {
	cause := ErrNotRegular
	if info.IsDir() {
		cause = syscall.EISDIR
	}
	return &fs.PathError{Op: "read", Path: path, Err: cause}
}

// Read returns the contents of a file of at most limit bytes. A larger regular file is refused without being read.
func Read(path string, limit int) ([]byte, error) {
	f, err := Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return ReadAll(path, f, limit)
}

// ReadOrStdin is like Read, but reads stdin if path is "-".
func ReadOrStdin(path string, stdin io.Reader, limit int) ([]byte, error) {
	if path == "-" {
		return ReadAll("standard input", stdin, limit)
	}
	return Read(path, limit)
}

// ReadAll is like Read for an open file or any other reader. name is for errors.
func ReadAll(name string, r io.Reader, limit int) ([]byte, error) {
	var size int64
	if f, ok := r.(*os.File); ok {
		if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
			size = info.Size()
		}
	}
	if size > int64(limit) {
		return nil, &TooLargeError{name, limit}
	}
	var data []byte
	var err error
	if r = io.LimitReader(r, int64(limit)+1); size > 0 { // allocate once
		b := bytes.NewBuffer(make([]byte, 0, size+bytes.MinRead))
		_, err = b.ReadFrom(r)
		data = b.Bytes()
	} else {
		data, err = io.ReadAll(r)
	}
	if err != nil {
		return nil, err
	}
	if len(data) > limit {
		return nil, &TooLargeError{name, limit}
	}
	return data, nil
}
