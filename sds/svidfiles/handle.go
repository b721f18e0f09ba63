package svidfiles

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/sys"
)

// handle is an open directory. Another user may own it, or the one above, and replace any entry at any time. So all
// operations are relative to the handle, and owners and modes are set only on open files.
type handle struct {
	*os.Root
	file *os.File // the directory itself
}

func errReplaced(path string) error {
	return fmt.Errorf("%s was replaced by another process; check who else can write to its directory", path)
}

// openHandle opens a directory. If the process is root, the path must not lead through another user's symlink.
func openHandle(path string) (*handle, error) {
	f, err := sys.OpenFile(path, os.O_RDONLY|sys.OpenDirectory, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	want, err := f.Stat()
	if err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(path + string(filepath.Separator)) // the separator keeps a FIFO from blocking
	if err != nil {
		return nil, err
	}
	return newHandle(root, want)
}

var errUnmounted = errors.New("the volume is no longer mounted on the node, so a container that restarts gets no " +
	"files; delete the pod")

// openVolume is openHandle for the root of a tmpfs.
func openVolume(path string) (*handle, error) {
	h, err := openHandle(path)
	if err != nil {
		return nil, err
	}
	if err := h.checkVolume(); err != nil {
		h.close()
		return nil, err
	}
	return h, nil
}

// checkVolume fails unless the directory is the root of a tmpfs that is mounted at its path.
func (h *handle) checkVolume() error {
	info, err := h.file.Stat()
	if err != nil {
		return err
	}
	id, _ := sys.IDOf(info)
	disk, _ := sys.DiskOf(h.path("."))
	above, err := sys.DiskOf(h.path(".."))
	if err != nil || !disk.InMemory || disk.Device != id.Device || disk.Device == above.Device {
		return errUnmounted
	}
	return nil
}

// subdirectory opens an entry that is a directory, and not a link to one.
func (h *handle) subdirectory(name string) (*handle, error) {
	want, err := h.Lstat(name)
	if err != nil {
		return nil, err
	}
	root, err := h.OpenRoot(name + "/.") // so that a FIFO fails instead of blocking
	if err != nil {
		return nil, err
	}
	return newHandle(root, want)
}

// newHandle takes over root, which must be the wanted directory.
func newHandle(root *os.Root, want fs.FileInfo) (*handle, error) {
	f, err := root.Open(".")
	if err != nil {
		root.Close()
		return nil, err
	}
	h := &handle{root, f}
	if have, err := f.Stat(); err != nil || !os.SameFile(have, want) {
		h.close()
		return nil, errReplaced(h.path("."))
	}
	return h, nil
}

// close also releases the directory's lock.
func (h *handle) close() {
	sys.Unlock(h.file)
	h.Root.Close()
}

func (h *handle) path(name string) string { return filepath.Join(h.Name(), name) }

// step runs an operation on an entry as a step of package durable.
func (h *handle) step(kind durable.Kind, name string, do func(name string) error) error {
	return durable.Do(durable.Step{Kind: kind, Path: h.path(name)}, func(int) error { return do(name) })
}

func (h *handle) sync() error {
	return h.step(durable.SyncDir, ".", func(string) error { return h.file.Sync() })
}

func (h *handle) symlink(target, name string) error {
	return h.step(durable.Link, name, func(name string) error { return h.Symlink(target, name) })
}

func (h *handle) entries() ([]fs.DirEntry, error) { return fs.ReadDir(h.FS(), ".") }

// mkdir creates and opens a directory. If another user could have renamed a directory into its place, it must be empty,
// so that the caller does not open up the contents.
func (h *handle) mkdir(name string) (*handle, error) {
	if err := h.step(durable.Mkdir, name, func(name string) error { return h.Mkdir(name, 0o700) }); err != nil {
		return nil, err
	}
	made, err := h.subdirectory(name)
	if err != nil {
		return nil, err
	}
	if info, err := h.file.Stat(); err != nil || sys.Shared(info) {
		if _, err := made.file.Readdirnames(1); err != io.EOF {
			made.close()
			return nil, errReplaced(h.path(name))
		}
	}
	return made, nil
}

// create writes and syncs a new file. finish runs before the sync.
func (h *handle) create(name string, data []byte, finish func(*os.File) error) error {
	out := new(durable.File)
	err := h.step(durable.Create, name, func(name string) (err error) {
		out.File, err = h.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600) // O_EXCL follows no link
		return err
	})
	if err != nil {
		out.Close()
		return err
	}
	if _, err = out.Write(data); err == nil {
		err = finish(out.File)
	}
	if err == nil {
		err = out.Sync()
	}
	return errors.Join(err, out.Close())
}

// note replaces a file with the writer's own state.
func (h *handle) note(name string, data []byte) error {
	_ = h.Remove(name) // if it remains, create fails
	return h.create(name, data, func(f *os.File) error { return f.Chmod(0o600) })
}

// maxStored bounds a file that is read back. A larger one counts as changed.
const maxStored = 32 << 20

// read returns the content of a file that accept agrees to. It fails for another user's file, unless this is root.
func (h *handle) read(name string, accept func(fs.FileInfo) bool) ([]byte, bool) {
	f, err := h.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK|keepAccessTime, 0) // opening a FIFO must not block
	if err != nil {
		return nil, false
	}
	defer f.Close()
	if info, err := f.Stat(); err != nil || !accept(info) {
		return nil, false
	}
	data, err := infile.ReadAll(name, f, maxStored)
	return data, err == nil
}
