package sys

import (
	"errors"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// SyncData writes a file's contents to disk, without metadata that is not needed to read them.
func SyncData(f *os.File) error { return unix.Fdatasync(int(f.Fd())) }

// RenameNew renames a file or directory, and fails if the target exists.
func RenameNew(from, to string) error {
	return unix.Renameat2(unix.AT_FDCWD, from, unix.AT_FDCWD, to, unix.RENAME_NOREPLACE)
}

// SetUserTimeout makes a TCP connection fail when sent data remains unacknowledged for a duration.
func SetUserTimeout(c syscall.Conn, d time.Duration) error {
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	var setErr error
	err = raw.Control(func(fd uintptr) {
		setErr = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(d.Milliseconds()))
	})
	return errors.Join(err, setErr)
}

// Allocate reserves disk space for a file.
func Allocate(f *os.File, size int64) error { return unix.Fallocate(int(f.Fd()), 0, 0, size) }

// DiskOf describes the file system of an existing path.
func DiskOf(path string) (Disk, error) {
	var st unix.Stat_t
	var fs unix.Statfs_t
	if err := errors.Join(unix.Stat(path, &st), unix.Statfs(path, &fs)); err != nil {
		return Disk{}, err
	}
	return Disk{
		Device: st.Dev, Size: fs.Blocks * uint64(fs.Bsize), Available: fs.Bavail * uint64(fs.Bsize),
		Inodes: fs.Files, FreeInodes: fs.Ffree,
		InMemory: fs.Type == unix.TMPFS_MAGIC || fs.Type == unix.RAMFS_MAGIC, ReadOnly: fs.Flags&unix.ST_RDONLY != 0,
	}, nil
}

// BindMount mounts a directory at another path.
func BindMount(source, target string) error { return unix.Mount(source, target, "", unix.MS_BIND, "") }

// MountTmpfs mounts an empty tmpfs for data. The mount table shows it under the name of source.
func MountTmpfs(source, target, options string) error {
	return unix.Mount(source, target, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, options)
}

// Unmount removes the topmost mount at a path. It returns EINVAL if there is none.
func Unmount(target string) error { return unix.Unmount(target, unix.UMOUNT_NOFOLLOW) }

// PeerCredentials identifies the peer of a connected Unix socket. The caller must close a pidfd that it asks for.
func PeerCredentials(fd uintptr, pidfd bool) (Credentials, error) {
	cred, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	if err != nil {
		return Credentials{}, err
	}
	c := Credentials{UID: cred.Uid, GID: cred.Gid, PID: cred.Pid, PIDFD: -1}
	if !pidfd {
		return c, nil
	}
	c.PIDFD, err = unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_PEERPIDFD)
	if err != nil {
		c.PIDFD = -1
		c.Unverified = !errors.Is(err, unix.ENOPROTOOPT)
	}
	return c, nil
}

// PIDFDExited reports whether a pidfd's process is known to have exited.
func PIDFDExited(fd uintptr) bool {
	return errors.Is(unix.PidfdSendSignal(int(fd), 0, nil, 0), unix.ESRCH) // EPERM means another user's live process
}

// Exited reports whether no process has the PID.
func Exited(pid int) bool { return errors.Is(unix.Kill(pid, 0), unix.ESRCH) }
