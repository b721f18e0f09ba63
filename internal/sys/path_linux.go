package sys

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// This file resolves paths for root one element at a time, with O_NOFOLLOW, so that it can check who owns each symlink
// before following it. path.go has the rule.

// maxLinks is the kernel's limit of symlinks in one path.
const maxLinks = 40

// walker resolves a path one element at a time.
type walker struct {
	dir     int  // the current directory, or AT_FDCWD
	links   int  // followed so far
	exposed bool // another user can replace an element that was passed
}

// openat is unix.Openat with O_CLOEXEC, repeated after EINTR.
func openat(dir int, name string, flag int, mode uint32) (int, error) {
	for {
		if fd, err := unix.Openat(dir, name, flag|unix.O_CLOEXEC|unix.O_LARGEFILE, mode); err != unix.EINTR {
			return fd, err
		}
	}
}

// enter makes dir the current directory, and closes the previous one.
func (w *walker) enter(dir int) {
	w.close()
	w.dir = dir
}

func (w *walker) close() {
	if w.dir != unix.AT_FDCWD {
		unix.Close(w.dir)
	}
}

// parent moves to the directory of the path's last element, and returns that element.
func (w *walker) parent(path string) (string, error) {
	if strings.HasPrefix(path, "/") {
		top, err := openat(unix.AT_FDCWD, "/", unix.O_PATH|unix.O_DIRECTORY, 0)
		if err != nil {
			return "", err
		}
		w.enter(top)
	}
	names := strings.FieldsFunc(path, func(r rune) bool { return r == '/' })
	switch {
	case path == "":
		return "", unix.ENOENT
	case len(names) == 0:
		return ".", nil
	}
	for _, name := range names[:len(names)-1] {
		next, err := w.open(name, unix.O_PATH|unix.O_DIRECTORY, 0)
		if err != nil {
			return "", err
		}
		w.enter(next)
	}
	return names[len(names)-1], nil
}

// open opens an entry of the current directory. If that is a trusted symlink, it opens the link's target, and may
// change the current directory.
func (w *walker) open(name string, flag int, mode uint32) (int, error) {
	var dir unix.Stat_t
	if err := unix.Fstatat(w.dir, "", &dir, unix.AT_EMPTY_PATH); err != nil {
		return -1, err
	}
	// writable: a user other than root can add entries. replaceable: such a user can also replace root's entries, which
	// the sticky bit prevents in a directory that root owns.
	writable := dir.Uid != 0 || dir.Mode&0o022 != 0
	replaceable := writable && (dir.Uid != 0 || dir.Mode&unix.S_ISVTX == 0)
	w.exposed = w.exposed || replaceable
	fd, failed := openat(w.dir, name, flag|unix.O_NOFOLLOW, mode)
	// With O_CREAT, the kernel answers EACCES for another user's link in a sticky directory.
	mayBeLink := failed == unix.ELOOP || failed == unix.ENOTDIR || failed == unix.EACCES
	if flag&unix.O_NOFOLLOW != 0 || !mayBeLink {
		return fd, failed
	}
	link, err := openat(w.dir, name, unix.O_PATH|unix.O_NOFOLLOW, 0) // so that owner and target are those of one link
	if err != nil {
		return -1, failed
	}
	defer unix.Close(link)
	var info unix.Stat_t
	var system unix.Statfs_t
	if unix.Fstat(link, &info) != nil || info.Mode&unix.S_IFMT != unix.S_IFLNK {
		return -1, failed
	}
	// In a user namespace, /proc/self belongs to an unmapped user.
	proc := unix.Fstatfs(link, &system) == nil && system.Type == unix.PROC_SUPER_MAGIC
	if info.Uid != 0 && writable && !(proc && name == "self") {
		return -1, fmt.Errorf("%s belongs to uid %d: %w", name, info.Uid, ErrOtherUsersLink)
	}
	if proc { // a link such as /proc/self/fd/1 has no target that could be opened by name
		return openat(w.dir, name, flag, mode)
	}
	w.links++
	if w.links > maxLinks {
		return -1, unix.ELOOP
	}
	target := make([]byte, unix.PathMax)
	n, err := unix.Readlinkat(link, "", target)
	if err == nil {
		name, err = w.parent(string(target[:n]))
	}
	if err != nil {
		return -1, err
	}
	return w.open(name, flag, mode)
}

func descriptorPath(fd int) string { return fmt.Sprint("/proc/self/fd/", fd) }

// pin returns the path itself if only root can redirect it, and otherwise a name that goes through its open directory.
func pin(path string) (name string, release func(), err error) {
	if os.Geteuid() != 0 {
		return path, func() {}, nil
	}
	w := &walker{dir: unix.AT_FDCWD}
	name, err = w.parent(path)
	switch {
	case err != nil:
	case !w.exposed:
		return path, w.close, nil
	case unix.Access(descriptorPath(w.dir), unix.F_OK) != nil:
		err = errors.New("root needs /proc to work safely in a directory that other users can write")
	default:
		return descriptorPath(w.dir) + "/" + name, w.close, nil
	}
	w.close()
	return "", nil, &fs.PathError{Op: "open", Path: path, Err: err}
}

// OpenFile is like os.OpenFile. For root, it follows no other user's symlink, and gives a new file to the user that
// KeepOwner has named.
func OpenFile(path string, flag int, mode fs.FileMode) (*os.File, error) {
	if os.Geteuid() != 0 {
		return os.OpenFile(path, flag, mode)
	}
	if flag&os.O_CREATE != 0 {
		if owner, ok := ownerFor(path, 0); ok {
			return openOwned(path, flag, mode, owner)
		}
	}
	return openAsRoot(path, flag, mode)
}

// openAsRoot opens a file without following another user's symlink.
func openAsRoot(path string, flag int, mode fs.FileMode) (*os.File, error) {
	w := &walker{dir: unix.AT_FDCWD}
	defer w.close()
	fd := -1
	name, err := w.parent(path)
	if err == nil && flag&os.O_CREATE != 0 && strings.HasSuffix(path, "/") {
		err = unix.EISDIR
	}
	if err == nil {
		fd, err = w.open(name, flag, uint32(mode.Perm()))
	}
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}

// ChmodSocket sets the mode of a socket that was just bound, and fails if a link has taken its place.
func ChmodSocket(path string, mode fs.FileMode) error {
	f, err := OpenFile(path, unix.O_PATH|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if info, err := f.Stat(); err != nil {
		return err
	} else if info.Mode().Type() != fs.ModeSocket {
		return &fs.PathError{Op: "chmod", Path: path, Err: unix.ENOTSOCK}
	}
	if err = unix.Chmod(descriptorPath(int(f.Fd())), uint32(mode.Perm())); err == unix.ENOENT { // there is no /proc
		err = unix.Fchmodat(int(f.Fd()), "", uint32(mode.Perm()), unix.AT_EMPTY_PATH)
	}
	if err != nil {
		return &fs.PathError{Op: "chmod", Path: path, Err: err}
	}
	return nil
}
