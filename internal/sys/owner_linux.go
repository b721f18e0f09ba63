package sys

import (
	"errors"
	"io"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// openOwned opens or creates a file, and gives it to owner if it is new. It first tries O_EXCL, because only that
// proves that the file is new.
func openOwned(path string, flag int, mode fs.FileMode, owner FileID) (*os.File, error) {
	f, err := openAsRoot(path, flag|os.O_EXCL, mode)
	if errors.Is(err, fs.ErrExist) && flag&os.O_EXCL == 0 {
		return openAsRoot(path, flag, mode)
	} else if err != nil {
		return nil, err
	}
	if err := give(f, owner); err != nil {
		f.Close()
		return nil, errors.Join(err, Remove(path))
	}
	return f, nil
}

// giveDirectory gives away a directory that was just created; see KeepOwner.
func giveDirectory(path string) error {
	owner, ok := ownerFor(path, fs.ModeDir)
	if !ok {
		return nil
	}
	d, err := openAsRoot(path, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer d.Close()
	// The parent's owner could have moved one of root's directories here. An empty one reveals nothing.
	if _, err := d.Readdirnames(1); err != io.EOF {
		return err
	}
	return give(d, owner)
}

// give changes the owner of an open file. It ignores the errors of a root that cannot do so at all: without CAP_CHOWN,
// in a user namespace, or on some network file systems. Such a root is like an ordinary user, and keeps its files.
func give(f *os.File, owner FileID) error {
	err := f.Chown(int(owner.UID), int(owner.GID))
	if errors.Is(err, unix.EPERM) || errors.Is(err, unix.EINVAL) || errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return err
}
