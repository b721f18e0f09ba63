//go:build unix

package sys

import (
	"errors"
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// Flags for os.OpenFile.
const (
	OpenDirectory = unix.O_DIRECTORY
	OpenNoFollow  = unix.O_NOFOLLOW
)

// TryLock locks a file exclusively until it is closed, or returns ErrLocked.
func TryLock(f *os.File) error {
	err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	if errors.Is(err, unix.EWOULDBLOCK) {
		return ErrLocked
	}
	return err
}

// Unlock releases the lock of TryLock and closes the file. Closing alone does not release it while a child process that
// was just forked still has the descriptor.
func Unlock(f *os.File) error {
	// Control holds the descriptor, so a concurrent Close cannot make this unlock another file. If the file is closed
	// already, Close reports that.
	if raw, err := f.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { _ = unix.Flock(int(fd), unix.LOCK_UN) })
	}
	return f.Close()
}

// IDOf reports false if the system does not identify files in this way.
func IDOf(info fs.FileInfo) (FileID, bool) {
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return FileID{}, false
	}
	return FileID{st.Uid, st.Gid, uint64(st.Dev), st.Ino}, true
}

// Access checks whether the effective user may use a path in the given modes.
func Access(path string, mode uint32) error {
	return unix.Faccessat(unix.AT_FDCWD, path, mode, unix.AT_EACCESS)
}

// MaxOpenFiles returns the process's limit.
func MaxOpenFiles() (uint64, error) {
	var limit unix.Rlimit
	err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit)
	return limit.Cur, err
}

// TerminalSize reports false if f is not a terminal.
func TerminalSize(f *os.File) (width, height int, ok bool) {
	size, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ)
	if err != nil {
		return 0, 0, false
	}
	return int(size.Col), int(size.Row), true
}
