package issuelog

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/infile"
)

// disk writes the files of a log. Each method documents what is durable when it succeeds.
type disk struct{ dir string }

func (d *disk) path(name string) string { return filepath.Join(d.dir, name) }

// replace writes a file atomically.
func (d *disk) replace(name string, data []byte) error {
	if err := durable.Replace(d.path(name), data, 0o600); err != nil {
		return fmt.Errorf("writing %s: %w", d.path(name), err)
	}
	return nil
}

// writer writes tiles and bundles, and syncs many at a time.
type writer struct {
	disk *disk
	open []*durable.File
	dirs map[string]bool // whose entries are to be synced
}

// maxOpen bounds the open files of a writer.
const maxOpen = 64

// write writes one file. A file that has the same bytes already is only synced: it may be part of a checkpoint that a
// reader has, and is never written again.
func (w *writer) write(name string, data []byte) error {
	path := w.disk.path(name)
	f, err := w.create(path)
	if err != nil {
		return fmt.Errorf("writing log: %w", err)
	}
	w.open = append(w.open, f)
	if have, err := infile.Read(path, len(data)); err != nil || !bytes.Equal(have, data) {
		if err = f.Empty(); err == nil {
			_, err = f.Write(data)
		}
		if err != nil {
			return fmt.Errorf("writing %s: %w", path, err)
		}
	}
	if len(w.open) < maxOpen {
		return nil
	}
	return w.sync()
}

// create opens or creates a file and its directories, and notes those directories for the next sync.
func (w *writer) create(path string) (*durable.File, error) {
	f, err := durable.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if errors.Is(err, fs.ErrNotExist) {
		if err := durable.MakeDirsUnsynced(filepath.Dir(path)); err != nil {
			return nil, err
		}
		f, err = durable.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	}
	// New directories must survive a crash too, so sync each parent.
	for dir := filepath.Dir(path); len(dir) >= len(w.disk.dir) && !w.dirs[dir]; dir = filepath.Dir(dir) {
		w.dirs[dir] = true
	}
	return f, err
}

// sync makes the written files and their names durable.
func (w *writer) sync() error {
	var errs []error
	for _, f := range w.open {
		errs = append(errs, f.Sync(), f.Close())
	}
	w.open = w.open[:0]
	for dir := range w.dirs {
		errs = append(errs, durable.SyncDirectory(dir))
	}
	clear(w.dirs)
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("syncing log %s: %w", w.disk.dir, err)
	}
	return nil
}

// abandon closes what is open after an error.
func (w *writer) abandon() {
	for _, f := range w.open {
		f.Close()
	}
	w.open = nil
}
