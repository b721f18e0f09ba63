// Package sys wraps the system calls that differ between operating systems. The server and the agent need Linux; the
// client commands also build for macOS and Windows, where the calls that they do not need return ErrNeedsLinux.
package sys

import "errors"

var (
	// ErrNeedsLinux is returned by calls that are implemented only for Linux.
	ErrNeedsLinux = errors.New("this is supported only on Linux")
	// ErrLocked is returned by TryLock if another process has the lock.
	ErrLocked = errors.New("the file is locked")
)

// FileID is the owner and the identity of a file.
type FileID struct {
	UID, GID      uint32
	Device, Inode uint64
}

// Disk describes the file system that a path is on.
type Disk struct {
	Device             uint64
	Size, Available    uint64 // in bytes
	Inodes, FreeInodes uint64
	InMemory, ReadOnly bool
}

// Credentials identify the process at the other end of a Unix socket.
type Credentials struct {
	UID, GID uint32
	PID      int32
	// PIDFD is -1 if the kernel has no SO_PEERPIDFD, or if Unverified is set.
	PIDFD int
	// Unverified is set if the kernel supports pidfds but gave none, so that PID may already be another process's.
	Unverified bool
}

// Modes for Access.
const (
	Execute = 1 << iota
	Write
	Read
)
