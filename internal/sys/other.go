//go:build !linux

package sys

import (
	"io/fs"
	"os"
	"syscall"
	"time"
)

// SyncData writes a file to disk.
func SyncData(f *os.File) error { return f.Sync() }

// RenameNew renames a file or directory, and fails if the target exists. The check is not atomic here.
func RenameNew(from, to string) error {
	if _, err := os.Lstat(to); err == nil {
		return &os.LinkError{Op: "rename", Old: from, New: to, Err: fs.ErrExist}
	}
	return os.Rename(from, to)
}

// SetUserTimeout is not supported.
func SetUserTimeout(syscall.Conn, time.Duration) error { return ErrNeedsLinux }

// Allocate is not supported.
func Allocate(*os.File, int64) error { return ErrNeedsLinux }

// DiskOf is not supported.
func DiskOf(string) (Disk, error) { return Disk{}, ErrNeedsLinux }

// BindMount is not supported.
func BindMount(source, target string) error { return ErrNeedsLinux }

// MountTmpfs is not supported.
func MountTmpfs(source, target, options string) error { return ErrNeedsLinux }

// Unmount is not supported.
func Unmount(string) error { return ErrNeedsLinux }

// PeerCredentials is not supported.
func PeerCredentials(uintptr, bool) (Credentials, error) { return Credentials{}, ErrNeedsLinux }

// PIDFDExited reports false, because it is not known.
func PIDFDExited(uintptr) bool { return false }

// Exited reports false, because it is not known.
func Exited(int) bool { return false }
