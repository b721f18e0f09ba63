// Package durable provides crash-safe file operations: write, sync, rename and directory sync.
//
// Logs, key files and stores change files only through this package. Tests can therefore intercept every step (Inject)
// to fail it, or to reconstruct what a machine crash would leave behind. Without a hook, that costs one atomic load per
// step.
//
// If the process is root, no step follows another user's symlink; see sys.ErrOtherUsersLink.
package durable

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/internal/sys"
)

// Kind says what a step does.
type Kind string

// The kinds of steps.
const (
	Create   Kind = "create"   // opens a file for writing, and makes it if it does not exist
	Write    Kind = "write"    // writes Data at the file's current offset
	Sync     Kind = "sync"     // of a file's content
	Truncate Kind = "truncate" // to nothing
	Rename   Kind = "rename"   // of Path to To
	Link     Kind = "link"     // of Path as To, too
	Remove   Kind = "remove"
	Mkdir    Kind = "mkdir"
	SyncDir  Kind = "syncdir" // of the names in a directory
	Commit   Kind = "commit"  // of a database transaction, whose inner steps are not visible
)

// Step describes one operation on the file system, for a hook.
type Step struct {
	Kind     Kind
	Path, To string // To is set for Rename and Link
	Data     []byte
}

// Around is a hook that wraps a step. It calls do to perform the step. For a write, do writes only the first n bytes,
// or all if n is negative.
type Around func(s Step, do func(n int) error) error

// injected holds the hooks by directory. It is nil outside of tests.
var injected atomic.Pointer[map[string]Around]

var injecting sync.Mutex // held while injected is exchanged

// Inject wraps each step under a directory until remove is called. It is only for fault injection tests.
func Inject(dir string, a Around) (remove func()) {
	set := func(a Around) {
		injecting.Lock()
		defer injecting.Unlock()
		next := map[string]Around{}
		if old := injected.Load(); old != nil {
			maps.Copy(next, *old)
		}
		if next[dir] = a; a == nil {
			delete(next, dir)
		}
		if len(next) == 0 {
			injected.Store(nil)
		} else {
			injected.Store(&next)
		}
	}
	set(a)
	return func() { set(nil) }
}

// Do performs a step that the caller implements in do, through the hook for its path if there is one.
func Do(s Step, do func(n int) error) error {
	all := injected.Load()
	if all == nil {
		return do(-1)
	}
	for dir, around := range *all {
		if rest, ok := strings.CutPrefix(s.Path, dir); ok && (rest == "" || os.IsPathSeparator(rest[0])) {
			return around(s, do)
		}
	}
	return do(-1)
}

func step(k Kind, path string, f func() error) error {
	return Do(Step{Kind: k, Path: path}, func(int) error { return f() })
}

// File is a file that is written to.
type File struct{ *os.File }

// OpenFile opens a file for writing, like os.OpenFile. That is a step of the kind Create.
func OpenFile(path string, flag int, mode os.FileMode) (f *File, err error) {
	err = step(Create, path, func() error {
		file, err := sys.OpenFile(path, flag, mode)
		f = &File{file}
		return err
	})
	if err != nil {
		if f != nil && f.File != nil {
			f.File.Close()
		}
		return nil, err
	}
	return f, nil
}

// Write writes all of data or returns an error.
func (f *File) Write(data []byte) (n int, err error) {
	if injected.Load() == nil { // fast path for every commit of both logs
		return f.File.Write(data)
	}
	err = Do(Step{Kind: Write, Path: f.Name(), Data: data}, func(most int) error {
		if most < 0 || most > len(data) {
			most = len(data)
		}
		n, err = f.File.Write(data[:most])
		return err
	})
	if err == nil && n < len(data) {
		err = errors.New("short write without an error")
	}
	return n, err
}

// Sync makes the file's content durable, not its name.
func (f *File) Sync() error { return step(Sync, f.Name(), f.File.Sync) }

// SyncData is like Sync, but skips metadata such as the modification time.
func (f *File) SyncData() error {
	if injected.Load() == nil {
		return sys.SyncData(f.File)
	}
	return step(Sync, f.Name(), func() error { return sys.SyncData(f.File) })
}

// Empty truncates the file.
func (f *File) Empty() error { return step(Truncate, f.Name(), func() error { return f.Truncate(0) }) }

// SyncDirectory makes the names in a directory durable.
func SyncDirectory(dir string) error {
	return step(SyncDir, dir, func() error {
		d, err := sys.OpenFile(dir, os.O_RDONLY|sys.OpenDirectory, 0)
		if err != nil {
			return err
		}
		return errors.Join(d.Sync(), d.Close())
	})
}

// RenameFile renames a file atomically.
func RenameFile(from, to string) error {
	return Do(Step{Kind: Rename, Path: from, To: to}, func(int) error { return sys.Between(from, to, os.Rename) })
}

// RenameFree renames a file atomically, and fails if the new name exists.
func RenameFree(from, to string) error {
	return Do(Step{Kind: Rename, Path: from, To: to}, func(int) error {
		return sys.Between(from, to, sys.RenameNew)
	})
}

// LinkFile creates a hard link under a name that must be free.
func LinkFile(from, to string) error {
	return Do(Step{Kind: Link, Path: from, To: to}, func(int) error { return sys.Between(from, to, os.Link) })
}

// RemoveFile removes a file or an empty directory. It returns fs.ErrNotExist if there is none.
func RemoveFile(path string) error {
	return step(Remove, path, func() error { return sys.Remove(path) })
}

// RemoveTree removes a file or directory recursively, if it exists.
func RemoveTree(path string) error {
	return step(Remove, path, func() error { return sys.RemoveAll(path) })
}

// MakeDir creates a directory with mode 0700. Its name is not durable yet.
func MakeDir(path string) error {
	return step(Mkdir, path, func() error { return sys.Mkdir(path, 0o700) })
}

// MakeDirs durably creates a directory and any missing parents, with mode 0700.
func MakeDirs(path string) error {
	return makeDirs(path, func(made string) error { return SyncDirectory(filepath.Dir(made)) })
}

// MakeDirsUnsynced is like MakeDirs, for a caller that syncs the parent directories later.
func MakeDirsUnsynced(path string) error { return makeDirs(path, func(string) error { return nil }) }

// makeDirs creates a directory and its missing parents, and calls then for each one that it has created.
func makeDirs(path string, then func(made string) error) error {
	if err := sys.CheckDirectory(path); path != "" && (err == nil || errors.Is(err, sys.ErrOtherUsersLink)) {
		return err
	}
	if up := filepath.Dir(path); up != path {
		if err := makeDirs(up, then); err != nil {
			return err
		}
	}
	err := MakeDir(path)
	if errors.Is(err, fs.ErrExist) && sys.CheckDirectory(path) == nil {
		return nil
	}
	if err != nil {
		return err
	}
	return then(path)
}

// Replace writes a file atomically, replacing any existing one. After an error the file has the old or the new content.
// The file must have one writer at a time; see ReplaceShared.
func Replace(path string, data []byte, mode os.FileMode) error {
	tmp := path + ".new"
	// Remove what a crash may have left, which may have another mode.
	if err := RemoveFile(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return replaceVia(tmp, path, data, mode)
}

// leftoverAge is the age at which a temporary file is taken to be left by a crash. If its writer is only slow, that
// write fails and leaves the file as it was.
const leftoverAge = time.Hour

// ReplaceShared is like Replace for a file that several processes may write at once; the last one wins. It lists the
// directory on each call, to remove the temporary files of writers that crashed.
func ReplaceShared(path string, data []byte, mode os.FileMode) error {
	if err := replaceVia(path+"."+rand.Text()+".new", path, data, mode); err != nil {
		return err
	}
	dir := filepath.Dir(path)
	entries, _ := os.ReadDir(dir) // nothing reads leftovers, and the next call tries again
	for _, e := range entries {
		rest, ok := strings.CutPrefix(e.Name(), filepath.Base(path))
		if !ok || !temporarySuffix.MatchString(rest) {
			continue
		}
		if info, err := e.Info(); err == nil && time.Since(info.ModTime()) > leftoverAge {
			_ = RemoveFile(filepath.Join(dir, e.Name()))
		}
	}
	return nil
}

// temporarySuffix matches what Replace and ReplaceShared append to a file's name: ".new" and ".RANDOM.new".
var temporarySuffix = regexp.MustCompile(`^(\.[A-Z2-7]{26,})?\.new$`)

// replaceVia writes data to the new file tmp, and renames that to path.
func replaceVia(tmp, path string, data []byte, mode os.FileMode) error {
	if err := WriteNew(tmp, data, mode); err != nil {
		return errors.Join(err, sys.IgnoreMissing(RemoveFile(tmp))) // it may fill the disk
	}
	if err := RenameFile(tmp, path); err != nil {
		return errors.Join(err, sys.IgnoreMissing(RemoveFile(tmp)))
	}
	return SyncDirectory(filepath.Dir(path))
}

// CreateNew creates a file atomically. It never replaces an existing one.
func CreateNew(path string, data []byte, mode os.FileMode) error {
	tmp := path + ".new-" + rand.Text() // another process may do the same
	err := WriteNew(tmp, data, mode)
	if err == nil {
		err = LinkFile(tmp, path) // unlike a rename it never replaces what is there
	}
	if err = errors.Join(err, sys.IgnoreMissing(RemoveFile(tmp))); err != nil {
		return err
	}
	return SyncDirectory(filepath.Dir(path))
}

// WriteNew creates a file that must not exist, with the given mode regardless of the umask, and syncs its content. Its
// name is not durable yet.
func WriteNew(path string, data []byte, mode os.FileMode) error {
	f, err := OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode) // O_EXCL: never follow a planted symlink
	if err != nil {
		return err
	}
	err = f.Chmod(mode) // roots must be readable whatever the umask
	if err == nil {
		_, err = f.Write(data)
	}
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}
