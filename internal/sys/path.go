package sys

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// This file has file operations like those of package os, with one difference for root on Linux. They fail with
// ErrOtherUsersLink instead of following another user's symlink in a directory that other users can write. Each
// directory on the way stays open until the operation is done, so the check cannot be raced. Links that root made, such
// as /var/run and those in the kubelet's volumes, are followed.

// ErrOtherUsersLink means that root was about to follow another user's symlink.
var ErrOtherUsersLink = errors.New("root does not follow another user's symlink; use the path that it points to")

// Shared reports whether another user can replace this user's entries in a directory.
func Shared(dir fs.FileInfo) bool {
	id, ok := IDOf(dir)
	if !ok {
		return false
	}
	otherOwner := id.UID != 0 && int(id.UID) != os.Geteuid()
	othersCanReplace := dir.Mode()&0o022 != 0 && dir.Mode()&fs.ModeSticky == 0
	return otherOwner || othersCanReplace
}

// At calls do with a name for path whose directories no other user can redirect. The last element is not resolved, so
// do must not follow it. The name is valid only during the call.
func At(path string, do func(name string) error) error {
	name, release, err := pin(path)
	if err != nil {
		return err
	}
	defer release()
	err = do(name)
	if e, ok := errors.AsType[*fs.PathError](err); ok && e.Path == name {
		e.Path = path
	}
	return err
}

// Between calls do with safe names for two paths, as At does for one. It is for operations such as os.Rename.
func Between(from, to string, do func(from, to string) error) error {
	err := At(from, func(a string) error { return At(to, func(b string) error { return do(a, b) }) })
	if e, ok := errors.AsType[*os.LinkError](err); ok {
		e.Old = from
		e.New = to
	}
	return err
}

// Remove is like os.Remove.
func Remove(path string) error { return At(path, os.Remove) }

// IgnoreMissing returns nil if an error says that a file does not exist, and otherwise the error.
func IgnoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// RemoveAll is like os.RemoveAll.
func RemoveAll(path string) error {
	return IgnoreMissing(At(path, os.RemoveAll))
}

// Mkdir is like os.Mkdir; see KeepOwner.
func Mkdir(path string, mode fs.FileMode) error {
	if err := At(path, func(name string) error { return os.Mkdir(name, mode) }); err != nil {
		return err
	}
	return giveDirectory(path)
}

// CheckDirectory fails unless path leads to a directory.
func CheckDirectory(path string) error {
	return At(path+string(filepath.Separator)+".", func(name string) error {
		info, err := os.Stat(name)
		if err == nil && !info.IsDir() {
			err = &fs.PathError{Op: "open", Path: path, Err: syscall.ENOTDIR}
		}
		return err
	})
}

// MkdirAll is like os.MkdirAll.
func MkdirAll(path string, mode fs.FileMode) error {
	if path == "" {
		return os.MkdirAll(path, mode)
	}
	path = filepath.Clean(path)
	if err := CheckDirectory(path); !errors.Is(err, fs.ErrNotExist) || filepath.Dir(path) == path {
		return err
	}
	if err := MkdirAll(filepath.Dir(path), mode); err != nil {
		return err
	}
	if err := Mkdir(path, mode); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return CheckDirectory(path)
}

// WriteFile is like os.WriteFile.
func WriteFile(path string, data []byte, mode fs.FileMode) error {
	f, err := OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, mode)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	return errors.Join(err, f.Close())
}
