package ceremony

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/trust"
)

// readBounded reads a regular file of limited size. With secret, it refuses a file that anyone but its owner can
// access.
func readBounded(path string, secret bool) ([]byte, error) {
	f, err := infile.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if secret && info.Mode().Perm()&0o077 != 0 {
		return nil, fmt.Errorf("%s has mode %04o; a private key must have mode 0600", path, info.Mode().Perm())
	}
	return infile.ReadAll(path, f, trust.MaxPEMBytes)
}

// set is a directory that appears atomically: files are written to a sibling directory, which is then renamed.
type set struct {
	dir, work  string // the final directory, and the temporary one
	committing bool   // commit has begun
}

func newSet(dir string) (*set, error) {
	s := &set{dir: dir, work: dir + ".incomplete"}
	err := durable.MakeDir(s.work)
	if errors.Is(err, fs.ErrExist) {
		return nil, fmt.Errorf(
			"%s exists: another ceremony is running or was interrupted; its contents are incomplete, so remove it "+
				"first", s.work)
	} else if err != nil {
		return nil, fmt.Errorf("creating output directory: %w", err)
	}
	return s, nil
}

// write adds a file, durably.
func (s *set) write(name string, data []byte, mode os.FileMode) error {
	if err := durable.WriteNew(filepath.Join(s.work, name), data, mode); err != nil {
		return fmt.Errorf("writing output %s: %w", name, err)
	}
	return nil
}

// commit renames the directory into place, unless that name is now taken.
func (s *set) commit() error {
	if err := durable.SyncDirectory(s.work); err != nil {
		return fmt.Errorf("writing output: %w", err)
	}
	s.committing = true
	if err := durable.RenameFree(s.work, s.dir); err != nil {
		return fmt.Errorf("renaming output directory %s: %w", s.dir, err)
	}
	if err := durable.SyncDirectory(filepath.Dir(s.dir)); err != nil {
		return fmt.Errorf("writing output: %w", err)
	}
	return nil
}

// drop removes the written files after a failure. A rename can report failure and still happen, so the final directory
// is removed only if the temporary one is gone.
func (s *set) drop() error {
	if _, err := os.Lstat(s.work); s.committing && errors.Is(err, fs.ErrNotExist) {
		return errors.Join(durable.RemoveTree(s.dir), durable.SyncDirectory(filepath.Dir(s.dir)))
	}
	return durable.RemoveTree(s.work)
}
