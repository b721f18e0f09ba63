package sys

import (
	"io/fs"
	"os"
)

// Flags for os.OpenFile, which Windows lacks.
const (
	OpenDirectory = 0
	OpenNoFollow  = 0
)

// TryLock is not supported.
func TryLock(*os.File) error { return ErrNeedsLinux }

// Unlock closes the file.
func Unlock(f *os.File) error { return f.Close() }

// IDOf reports false.
func IDOf(fs.FileInfo) (FileID, bool) { return FileID{}, false }

// Access is not supported.
func Access(string, uint32) error { return ErrNeedsLinux }

// MaxOpenFiles is not supported.
func MaxOpenFiles() (uint64, error) { return 0, ErrNeedsLinux }

// TerminalSize reports false, so that output is plain lines.
func TerminalSize(*os.File) (width, height int, ok bool) { return 0, 0, false }
