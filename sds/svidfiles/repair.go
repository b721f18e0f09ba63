package svidfiles

import (
	"errors"
	"io/fs"
	"os"
	"time"
)

// This file notices that another process has removed or overwritten the files, as the restore of a backup does. It
// compares only their metadata, because a CSI driver checks a hundred volumes with large CRLs.

// condition is the state of the files that a process has written.
type condition int

const (
	intact condition = iota
	removed
	overwritten
)

// stamp remembers the files that were just written. One that is gone already gets a nil entry.
func (d *directory) stamp(files []file) {
	d.set = d.currentName()
	d.stamps = map[string]fs.FileInfo{}
	for _, f := range files {
		d.stamps[f.name], _ = d.held.Stat(f.name)
	}
}

// acceptEdits makes the files count as intact with the content that they have now.
func (d *directory) acceptEdits() {
	for name := range d.stamps {
		if info, err := d.held.Stat(name); err == nil {
			d.stamps[name] = info
		}
	}
}

// condition compares the files with their stamps. A change of the owner or the mode does not count.
func (d *directory) condition() condition {
	switch set := d.currentName(); {
	case d.stamps == nil:
		return intact
	case !d.locked():
		return removed
	case set != "" && set != d.set:
		return overwritten
	}
	state := intact
	for name, was := range d.stamps {
		is, err := d.held.Stat(name)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return removed
		case err != nil || !os.SameFile(was, is) || was.Size() != is.Size() || !was.ModTime().Equal(is.ModTime()):
			state = overwritten
		}
	}
	return state
}

// A writer gives up after maxRepairs repairs in a row, each within calmAfter of the one before.
const (
	maxRepairs = 5
	calmAfter  = time.Minute
)

var errContested = errors.New("another process keeps overwriting the files, so they stay as they are until the next " +
	"update; stop that process or choose another directory, and restart the writer")

// repairs counts how often a writer has repaired the files of one update. Without a limit, two writers that do not see
// each other's lock, as on a network file system, would reload their programs without end.
type repairs struct {
	inARow int
	last   time.Time
	gaveUp bool
}

// allowed reports whether the writer may repair the files again.
func (r *repairs) allowed() bool {
	if !r.gaveUp && time.Since(r.last) > calmAfter {
		r.inARow = 0
	}
	r.gaveUp = r.inARow >= maxRepairs
	return !r.gaveUp
}

func (r *repairs) record() {
	r.inARow++
	r.last = time.Now()
}

// store writes the files. It warns if that repairs them, and fails if that has been necessary too often.
func (w *Writer) store(files []file) error {
	damaged := w.dir.condition() == overwritten
	if damaged && !w.repairs.allowed() {
		return errContested
	}
	before := w.dir.swapped
	err := w.dir.write(files)
	if damaged && !w.dir.swapped.Equal(before) { // otherwise the content was still right
		w.repairs.record()
		w.cfg.Warn(w.explain(errors.New("another process overwrote the files; they are restored")))
	}
	return err
}
