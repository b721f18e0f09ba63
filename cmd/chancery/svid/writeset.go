package svid

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/trust"
)

const (
	current   = "..data" // link to the set in use
	setPrefix = "..set-" // of the directories that hold sets
)

// writeSVID writes the default SVID as files, with CRLs.
func writeSVID(dir string, c *workloadapi.X509Context, crl []byte) error {
	s := c.DefaultSVID()
	key, err := trust.EncodeKey(s.PrivateKey)
	if err != nil {
		return err
	}
	roots, err := ownRoots(c)
	if err != nil {
		return err
	}
	return writeSet(dir, map[string][]byte{
		"svid.pem": trust.EncodeCertificates(s.Certificates...), "svid_key.pem": key, "bundle.pem": roots,
		"crl.pem": crl,
	})
}

// writeSet replaces a set of files atomically, as the kubelet does. The files are in their own directory, the symlink
// ..data points to it, and readers open symlinks that go through ..data. A crash before the swap leaves the old set,
// and the next call removes the new directory. Files get mode 0600 and new directories 0700, regardless of the umask.
func writeSet(dir string, files map[string][]byte) error {
	if err := makeDir(dir); err != nil {
		return explainAccess(err)
	}
	lock, err := lockDir(dir)
	if err != nil {
		return explainAccess(err)
	}
	defer lock.Close()
	names := slices.Sorted(maps.Keys(files))
	if err := checkForeign(dir, names); err != nil {
		return err
	}
	name, err := newSet(dir, files)
	if err != nil {
		return explainAccess(err)
	}
	if err := swapLink(name, filepath.Join(dir, current)); err != nil {
		return explainAccess(err)
	}
	for _, file := range names {
		if err := linkOnce(filepath.Join(current, file), filepath.Join(dir, file)); err != nil {
			return explainAccess(err)
		}
	}
	if err := lock.Sync(); err != nil {
		return err
	}
	return sweep(dir, name)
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

// makeDir creates a missing directory. An existing one keeps its mode, since the files are 0600 anyway.
func makeDir(dir string) error {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return os.Chmod(dir, 0o700)
}

// lockDir locks the directory until the file is closed, so that concurrent writers do not remove each other's sets.
func lockDir(dir string) (*os.File, error) {
	f, err := os.OpenFile(dir, os.O_RDONLY|sys.OpenDirectory, 0)
	if err != nil {
		return nil, err
	}
	if err := sys.Lock(f); err != nil {
		f.Close()
		return nil, fmt.Errorf("locking %s: %w", dir, err)
	}
	return f, nil
}

// checkForeign fails if one of the names is taken by a file that this command did not create.
func checkForeign(dir string, files []string) error {
	inTheWay := func(path string) error {
		return fmt.Errorf("%s already exists and was not created by this command; "+
			"remove it or choose another directory", path)
	}
	path := filepath.Join(dir, current)
	if target, err := os.Readlink(path); err == nil && !strings.HasPrefix(target, setPrefix) ||
		err != nil && !errors.Is(err, fs.ErrNotExist) {
		return inTheWay(path)
	}
	for _, file := range files {
		path := filepath.Join(dir, file)
		if target, err := os.Readlink(path); err == nil && target != filepath.Join(current, file) ||
			err != nil && !errors.Is(err, fs.ErrNotExist) {
			return inTheWay(path)
		}
	}
	return nil
}

// newSet durably writes the files to a new directory and returns its name. On failure it removes the directory.
func newSet(dir string, files map[string][]byte) (name string, err error) {
	name = setPrefix + time.Now().UTC().Format("20060102T150405.000000000")
	path := filepath.Join(dir, name)
	if err := os.Mkdir(path, 0o700); err != nil {
		return "", err
	}
	defer func() {
		if err != nil {
			os.RemoveAll(path)
		}
	}()
	if err := os.Chmod(path, 0o700); err != nil {
		return "", err
	}
	for file, data := range files {
		if err := writeSynced(filepath.Join(path, file), data); err != nil {
			return "", err
		}
	}
	d, err := os.Open(path)
	if err != nil {
		return "", err
	}
	return name, errors.Join(d.Sync(), d.Close())
}

func writeSynced(path string, data []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	err = f.Chmod(0o600)
	if err == nil {
		_, err = f.Write(data)
	}
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

func swapLink(target, link string) error {
	tmp := link + ".new"
	if err := os.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.Symlink(target, tmp); err != nil {
		return err
	}
	return os.Rename(tmp, link)
}

// linkOnce creates a symlink unless it exists; checkForeign has verified that an existing one is ours.
func linkOnce(target, link string) error {
	if have, err := os.Readlink(link); err == nil && have == target {
		return nil
	}
	return os.Symlink(target, link)
}

// sweep removes the sets of former calls.
func sweep(dir, keep string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), setPrefix) && e.Name() != keep {
			if err := os.RemoveAll(filepath.Join(dir, e.Name())); err != nil {
				return err
			}
		}
	}
	return nil
}
