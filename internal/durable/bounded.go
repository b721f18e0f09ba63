package durable

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/chancery-project/chancery/internal/sys"
)

// This file changes files that a program can work without, such as caches. It bounds the wait for a disk that hangs,
// and remembers each file's last change until that change has succeeded. Its state is global, because the whole process
// shares the file system.

// hangTimeout is how long a caller waits for the disk.
const hangTimeout = 5 * time.Second

// ErrHangs means that a change is still pending. Its caller need not repeat it.
var ErrHangs = errors.New("the disk does not respond")

// pendingFile is the state of a file whose change is running or has failed.
type pendingFile struct {
	change  func() error  // the latest change that was requested
	changes int           // how many were requested, so that run notices a new one
	done    chan struct{} // closed when the latest has returned; nil if none is running
	err     error         // of the last attempt, or ErrHangs if a caller gave up waiting
}

var (
	pendingMu    sync.Mutex // guards pendingFiles and their fields
	pendingFiles = map[string]*pendingFile{}
)

// Bounded runs a change of a file, and waits for it for up to hangTimeout. The change runs after the one that is
// running, and replaces any that has yet to start. If the disk hangs, Bounded returns ErrHangs and the change happens
// later. While it hangs, callers for other files in that directory do not wait at all.
func Bounded(path string, change func() error) error {
	pendingMu.Lock()
	defer pendingMu.Unlock()
	f := pendingFiles[path]
	if f == nil {
		f = new(pendingFile)
		pendingFiles[path] = f
	}
	f.change = change
	f.changes++
	done := f.start(path)
	wait := hangTimeout
	for other, o := range pendingFiles {
		if errors.Is(o.err, ErrHangs) && filepath.Dir(other) == filepath.Dir(path) {
			wait = 0
		}
	}
	await(done, wait)
	if f.done == done { // still running
		f.err = fmt.Errorf("write %s: %w", path, ErrHangs)
	}
	return f.err
}

// await releases pendingMu until done is closed or the limit has passed.
func await(done <-chan struct{}, limit time.Duration) {
	pendingMu.Unlock()
	defer pendingMu.Lock()
	select {
	case <-done:
	case <-time.After(limit):
	}
}

// start runs the latest change in the background, unless run is already active. It returns f.done. The caller holds
// pendingMu.
func (f *pendingFile) start(path string) chan struct{} {
	if f.done == nil {
		f.done = make(chan struct{})
		go f.run(path)
	}
	return f.done
}

// run runs the latest change, and repeats that as long as newer ones arrive. It forgets the file if the last one
// succeeds.
func (f *pendingFile) run(path string) {
	pendingMu.Lock()
	defer pendingMu.Unlock()
	for ran := 0; ran != f.changes; {
		ran = f.changes
		change := f.change
		pendingMu.Unlock()
		err := change()
		pendingMu.Lock()
		f.err = err
	}
	close(f.done)
	f.done = nil
	if f.err == nil {
		delete(pendingFiles, path)
	}
}

// RemoveBounded removes a file as a change of Bounded. The file need not exist.
func RemoveBounded(path string) error {
	return Bounded(path, func() error {
		if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) { // on a read-only disk, Remove would fail anyway
			return nil
		}
		return sys.Remove(path)
	})
}

// Faulty reports whether an error is the disk's, and not that of a wrong path or permission.
func Faulty(err error) bool {
	faults := []error{ErrHangs, syscall.ENOSPC, syscall.EDQUOT, syscall.EROFS, syscall.EIO}
	return slices.ContainsFunc(faults, func(fault error) bool { return errors.Is(err, fault) })
}

// Lock creates a lock file and locks it; see sys.TryLock. On a faulty disk it locks the existing file, or returns nil
// if there is none.
func Lock(path string, flag int) (*os.File, error) {
	err := Bounded(path, func() error {
		f, err := sys.OpenFile(path, os.O_RDWR|os.O_CREATE|flag, 0o600)
		if err != nil {
			return err
		}
		return f.Close()
	})
	faulty := Faulty(err)
	if !faulty {
		flag |= os.O_RDWR | os.O_CREATE // NFS locks only a file that is open for writing
	}
	f, err := sys.OpenFile(path, flag, 0o600)
	if faulty && errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, fmt.Errorf("opening the lock file: %w", err)
	}
	if err := sys.TryLock(f); err != nil {
		f.Close()
		return nil, fmt.Errorf("locking %s: %w", path, err)
	}
	return f, nil
}

// Unlock releases the result of Lock.
func Unlock(f *os.File) error {
	if f == nil {
		return nil
	}
	return sys.Unlock(f)
}

// Prefixes selects files by the beginnings of their paths. An empty one selects nothing.
type Prefixes []string

func (p Prefixes) has(path string) bool {
	return slices.ContainsFunc(p, func(prefix string) bool { return prefix != "" && strings.HasPrefix(path, prefix) })
}

// Retry starts the failed changes of the selected files again, without waiting. It returns the previous error of the
// first of those files by name.
func (p Prefixes) Retry() (first error) {
	pendingMu.Lock()
	defer pendingMu.Unlock()
	for _, path := range slices.Backward(slices.Sorted(maps.Keys(pendingFiles))) {
		if f := pendingFiles[path]; f.err != nil && p.has(path) {
			first = f.err
			f.start(path)
		}
	}
	return first
}

// Close gives up the selected files, so that another component can take them over. It waits for their running changes
// unless those hang, and forgets the failed ones.
func (p Prefixes) Close() {
	pendingMu.Lock()
	defer pendingMu.Unlock()
	end := time.Now().Add(hangTimeout)
	for path, f := range maps.Clone(pendingFiles) {
		if p.has(path) && f.done != nil && !errors.Is(f.err, ErrHangs) {
			await(f.done, time.Until(end))
		}
	}
	maps.DeleteFunc(pendingFiles, func(path string, f *pendingFile) bool { return f.done == nil && p.has(path) })
}
