package svidfiles

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"time"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/sys"
)

// A set is all the files of one update. The layout is the kubelet's: each set has its own directory, one symlink points
// to the current set, and readers open symlinks that go through it. For example, svid.pem links to ..data/svid.pem, and
// ..data links to ..set-20260102T150405.000000000.
const (
	currentLink  = "..data"
	nextLink     = "..data.new"
	setPrefix    = "..set-"
	setTime      = "20060102T150405.000000000"
	reloadedMark = "..reloaded" // exists in a set once it was reloaded, and has the Reloader's name
)

var setName = regexp.MustCompile(`^\.\.set-\d{8}T\d{6}\.\d{9}$`)

// lockWait is how long a writer waits for the directory's lock, so that one-shot writers can overlap.
const lockWait = 2 * time.Second

// file is one file of a set.
type file struct {
	name   string
	data   []byte
	secret bool
	// equivalent reports whether stored data has the same meaning. If it is nil, the bytes must be equal.
	equivalent func(stored []byte) bool
}

// directory is a locked output directory.
type directory struct {
	path   string
	access Access
	volume bool    // see Config.Volume
	held   *handle // the open, locked directory; nil until open succeeds

	reloader string // see Writer.SetReloader

	swapped time.Time              // when this process last replaced the set; zero if it has not
	set     string                 // the name of the set that it last wrote
	stamps  map[string]fs.FileInfo // of that set's files, by name
	delay   time.Duration          // between writing a set and swapping it in
}

// open creates the directory if needed and locks it. It does so again if the directory was removed or replaced.
func (d *directory) open() error {
	if d.locked() {
		return nil
	}
	d.close()
	open := d.openOrCreate
	if d.volume {
		open = openVolume
	}
	h, err := open(d.path)
	if err != nil {
		return err
	}
	err = sys.TryLock(h.file)
	for end := time.Now().Add(lockWait); errors.Is(err, sys.ErrLocked) && time.Now().Before(end); {
		time.Sleep(20 * time.Millisecond)
		err = sys.TryLock(h.file)
	}
	if err == nil {
		d.held = h
		return nil
	}
	h.close()
	if errors.Is(err, sys.ErrLocked) {
		return errors.New("another process is writing to this directory; stop it or choose another directory")
	}
	return fmt.Errorf("locking %s: %w", d.path, err)
}

// locked reports whether the path still leads to the locked directory. A volume's containers do not use that path.
func (d *directory) locked() bool {
	if d.volume {
		return d.held != nil
	}
	atPath, err := os.Stat(d.path)
	if err != nil || d.held == nil {
		return false
	}
	held, err := d.held.file.Stat()
	return err == nil && os.SameFile(held, atPath)
}

// checkMounted fails if the directory is a volume that has been unmounted.
func (d *directory) checkMounted() error {
	if !d.volume {
		return nil
	}
	return d.held.checkVolume()
}

// openOrCreate makes a missing directory and its missing parents, so that the readers of the files can reach them. An
// existing one keeps its mode.
func (d *directory) openOrCreate(path string) (*handle, error) {
	h, err := openHandle(path)
	if !errors.Is(err, fs.ErrNotExist) || filepath.Dir(path) == path {
		return h, err
	}
	parent, err := d.openOrCreate(filepath.Dir(path))
	if err != nil {
		return nil, err
	}
	defer parent.close()
	if h, err = parent.mkdir(filepath.Base(path)); errors.Is(err, fs.ErrExist) {
		return openHandle(path)
	} else if err != nil {
		return nil, fmt.Errorf("creating %s: %w", path, err)
	}
	defer h.close()
	if err := d.access.apply(h.file, d.access.directoryMode()); err != nil {
		return nil, errors.Join(err, parent.Remove(filepath.Base(path)))
	}
	if err := parent.sync(); err != nil {
		return nil, err
	}
	return openHandle(path)
}

func (d *directory) close() {
	if d.held != nil {
		d.held.close()
		d.held = nil
	}
}

func (d *directory) join(names ...string) string {
	return filepath.Join(d.path, filepath.Join(names...))
}

// write makes files the current set, unless they already are. A crash leaves the old set or the new one. The replaced
// set stays until the next write or sweep, for readers that are in the middle of it.
func (d *directory) write(files []file) error {
	if err := d.open(); err != nil {
		return err
	}
	reclaimed, err := d.reclaim(files)
	if err != nil {
		return err
	}
	// Links to new names dangle until the swap, and so appear together with the rest.
	for _, f := range files {
		if !d.isLink(f.name) {
			if err := d.held.symlink(filepath.Join(currentLink, f.name), f.name); err != nil {
				return err
			}
		}
	}
	if reclaimed || !d.holds(files) { // the program may have loaded a foreign file, and needs a reload
		if err := d.replace(files); err != nil {
			return err
		}
	}
	d.stamp(files)
	if err := d.removeDanglingLinks(); err != nil {
		return err
	}
	return d.held.sync()
}

// isLink reports whether a name is the link through which readers open the file of that name.
func (d *directory) isLink(name string) bool {
	target, err := d.held.Readlink(name)
	return err == nil && target == filepath.Join(currentLink, name)
}

// unmanaged returns the needed names that are taken by something that this package did not create.
func (d *directory) unmanaged(files []file) (taken []string, _ error) {
	names := []string{currentLink, nextLink}
	for _, f := range files {
		names = append(names, f.name)
	}
	for _, name := range names {
		if _, err := d.held.Lstat(name); errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return nil, err
		}
		ours := d.isLink(name)
		if name == currentLink || name == nextLink {
			target, _ := d.held.Readlink(name)
			ours = setName.MatchString(target)
		}
		if !ours {
			taken = append(taken, name)
		}
	}
	return taken, nil
}

// reclaim frees the names of the files, and reports whether any was taken. Unless the directory is a volume, or this
// process has written it, the other files may be in use, and it fails instead.
func (d *directory) reclaim(files []file) (bool, error) {
	taken, err := d.unmanaged(files)
	if err != nil {
		return false, err
	}
	if !d.volume && d.stamps == nil {
		if err := d.checkKind(files); err != nil || len(taken) == 0 {
			return false, err
		}
		return false, fmt.Errorf("%s already exists and was not created by this command; "+
			"remove it or choose another directory", d.join(taken[0]))
	}
	for _, name := range taken {
		remove := d.held.Remove
		if name == currentLink { // a copy that follows links makes it a directory
			remove = d.held.RemoveAll
		}
		if err := d.held.step(durable.Remove, name, remove); err != nil {
			return false, err
		}
	}
	return len(taken) > 0, nil
}

// current opens the current set.
func (d *directory) current() (*handle, error) {
	if d.held == nil {
		return nil, fs.ErrClosed
	}
	name, err := d.held.Readlink(currentLink)
	if err != nil {
		return nil, err
	}
	if !setName.MatchString(name) {
		return nil, errReplaced(d.join(currentLink))
	}
	return d.held.subdirectory(name)
}

// currentName returns the name of the current set, or "".
func (d *directory) currentName() (name string) {
	if d.held != nil {
		name, _ = d.held.Readlink(currentLink)
	}
	return name
}

// holds reports whether the current set consists of these files, with the configured permissions.
func (d *directory) holds(files []file) bool {
	set, err := d.current()
	if err != nil {
		return false
	}
	defer set.close()
	entries, err := set.entries()
	entries = slices.DeleteFunc(entries, func(e fs.DirEntry) bool { return e.Name() == reloadedMark })
	if err != nil || len(entries) != len(files) {
		return false
	}
	for _, f := range files {
		stored, ok := set.read(f.name, func(info fs.FileInfo) bool { return d.access.applied(info, d.access.modeOf(f)) })
		if !ok || (!bytes.Equal(stored, f.data) && (f.equivalent == nil || !f.equivalent(stored))) {
			return false
		}
	}
	return true
}

// replace writes a new set and swaps it in.
func (d *directory) replace(files []file) error {
	if err := d.sweep(); err != nil {
		return err
	}
	name := setPrefix + time.Now().UTC().Format(setTime)
	set, err := d.held.mkdir(name)
	if err != nil {
		return err
	}
	err = d.fill(set, files)
	set.close()
	time.Sleep(d.delay)
	if err == nil {
		err = d.held.symlink(name, nextLink)
	}
	if err == nil {
		err = d.held.sync() // the set's name must be durable before the swap is
	}
	if err == nil {
		err = d.held.step(durable.Rename, nextLink, func(next string) error { return d.held.Rename(next, currentLink) })
	}
	if err != nil {
		_ = d.sweep() // the next write tries again
		return err
	}
	d.swapped = time.Now()
	return nil
}

// written returns when the current set was swapped in, or the present time if that is not known.
func (d *directory) written() time.Time {
	if !d.swapped.IsZero() {
		return d.swapped
	}
	if info, err := d.held.Lstat(currentLink); err == nil {
		return info.ModTime()
	}
	return time.Now()
}

// fill writes a set. Only the owner can enter its directory until each file has its final group and mode.
func (d *directory) fill(set *handle, files []file) error {
	if err := set.file.Chmod(0o700); err != nil { // whatever the umask
		return err
	}
	for _, f := range files {
		err := set.create(f.name, f.data, func(out *os.File) error { return d.access.apply(out, d.access.modeOf(f)) })
		if err != nil {
			return err
		}
	}
	if err := d.access.apply(set.file, d.access.directoryMode()); err != nil {
		return err
	}
	return set.sync()
}

// removeDanglingLinks removes the links to files that the current set does not have.
func (d *directory) removeDanglingLinks() error {
	for _, name := range fileNames {
		if _, err := d.held.Stat(name); errors.Is(err, fs.ErrNotExist) && d.isLink(name) {
			if err := d.held.step(durable.Remove, name, d.held.Remove); err != nil {
				return err
			}
		}
	}
	return nil
}

// sweep removes all sets but the current one, including those that a crash left incomplete.
func (d *directory) sweep() error {
	keep, err := d.held.Readlink(currentLink)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	entries, err := d.held.entries()
	if err != nil {
		return err
	}
	// After a failed sync, the link on disk may still point to a set that is about to be removed.
	if err := d.held.sync(); err != nil {
		return err
	}
	for _, e := range entries {
		name := e.Name()
		target, _ := d.held.Readlink(name)
		if (e.IsDir() && setName.MatchString(name) && name != keep) || (name == nextLink && setName.MatchString(target)) {
			if err := d.held.step(durable.Remove, name, d.held.RemoveAll); err != nil {
				return err
			}
		}
	}
	return nil
}

// reloaded reports whether the program has been told to reload the current set. The mark is a file, so that a reload
// that a crash or a failure prevented is made up for by the next process.
func (d *directory) reloaded() bool {
	set, err := d.current()
	if err != nil {
		return false
	}
	defer set.close()
	if d.reloader == "" { // the mark may be another user's, and unreadable
		_, err = set.Lstat(reloadedMark)
		return err == nil
	}
	by, _ := set.read(reloadedMark, isRegular)
	return string(by) == d.reloader
}

// markReloaded records in the current set that the program has been told to reload it.
func (d *directory) markReloaded() error {
	set, err := d.current()
	if err != nil {
		return err
	}
	defer set.close()
	return set.note(reloadedMark, []byte(d.reloader))
}

// explainAccess adds a remedy to a file system error.
func explainAccess(err error) error {
	switch {
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("%w; the directory must be writable by this user (uid %d)", err, os.Getuid())
	case errors.Is(err, syscall.EROFS):
		return fmt.Errorf("%w; choose a writable directory", err)
	case errors.Is(err, syscall.ENOTDIR):
		return fmt.Errorf("%w; specify a directory, or a path where one can be created", err)
	}
	return err
}
