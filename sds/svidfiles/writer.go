package svidfiles

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/chancery-project/chancery/internal/backoff"
)

// sweepAfter is how long a replaced set stays for readers that are in the middle of it.
const sweepAfter = 5 * time.Second

// checkEvery is how often Run looks whether the files are still there.
const checkEvery = 2 * time.Second

// Reloader makes a program read the files again, which were replaced at a given time.
type Reloader interface {
	Reload(_ context.Context, written time.Time) error
}

// Config configures a Writer.
type Config struct {
	Dir      string
	Formats  []string
	Password string // for FormatPKCS12
	Access   Access
	Reloader Reloader    // may be nil
	Warn     func(error) // receives the problems that leave the files usable
	Outdated func() bool // reports whether Run must run the last job again; may be nil
}

// Writer keeps the files of one directory. It is not safe for concurrent use.
type Writer struct {
	cfg      Config
	dir      directory
	reported string // the last result of Unread
}

// Open creates and locks the directory. It fails if another writer has it.
func Open(c Config) (*Writer, error) {
	w := &Writer{cfg: c, dir: directory{path: filepath.Clean(c.Dir), access: c.Access, delay: clockTick}}
	if err := w.dir.open(); err != nil {
		return nil, w.explain(err)
	}
	if err := c.Access.checkReachable(c.Dir); err != nil { // only a warning, because an ACL may let them in
		c.Warn(err)
	}
	return w, nil
}

// Close removes replaced sets and unlocks the directory.
func (w *Writer) Close() {
	w.sweep()
	w.dir.close()
}

func (w *Writer) sweep() {
	if !w.dir.locked() {
		return
	}
	if err := w.dir.sweep(); err != nil {
		w.cfg.Warn(w.explain(fmt.Errorf("removing old files: %w", err)))
	}
}

func (w *Writer) explain(err error) error {
	return fmt.Errorf("--write %s: %w", w.cfg.Dir, explainAccess(err))
}

// Write replaces the files, unless they already have this content.
func (w *Writer) Write(c Content) error {
	w.unread() // records a read of the set that is about to be replaced
	files, err := c.files(w.cfg.Formats, w.cfg.Password)
	if err == nil {
		err = w.dir.write(files)
	}
	if err != nil {
		return w.explain(err)
	}
	return nil
}

// Reload makes the program reload the files, unless that has succeeded since they last changed.
func (w *Writer) Reload(ctx context.Context) error {
	if w.cfg.Reloader == nil || w.dir.reloaded() {
		return nil
	}
	if err := w.cfg.Reloader.Reload(ctx, w.dir.written()); err != nil {
		return fmt.Errorf("the files are written, but the reload failed: %w", err)
	}
	if err := w.dir.markReloaded(); err != nil {
		w.cfg.Warn(w.explain(fmt.Errorf("recording the reload, which may be repeated: %w", err)))
	}
	return nil
}

// Run runs each job until it succeeds or the next arrives, with backoff, and returns when ctx is canceled. A nil
// job only stops the retries. The last job runs again if its files are removed, or the result of Unread changes. Jobs
// may use the Writer.
func (w *Writer) Run(ctx context.Context, jobs <-chan func() error) {
	delays := backoff.Backoff{Initial: 500 * time.Millisecond, Max: 30 * time.Second, Jitter: 0.1}
	var job func() error
	var failed, restorable bool // of its last run; one that could not write is left to the backoff
	var retry, sweep <-chan time.Time
	check := time.Tick(checkEvery)
	for {
		select {
		case <-ctx.Done():
			return
		case <-sweep:
			w.sweep()
			continue
		case <-check:
			switch {
			case job == nil || (failed && !restorable):
				continue
			case w.dir.missing():
				w.cfg.Warn(w.explain(errors.New("the files were removed; writing them again")))
			case !failed && w.cfg.Outdated != nil && w.cfg.Outdated():
			case failed || w.unread() == w.reported:
				continue
			}
		case job = <-jobs:
			delays.Reset()
		case <-retry:
		}
		if retry = nil; job == nil {
			continue
		}
		err := job()
		failed = err != nil
		restorable = !w.dir.missing()
		if failed && ctx.Err() == nil {
			delay := delays.Next()
			w.cfg.Warn(fmt.Errorf("%w; retrying in %s", err, delay.Round(100*time.Millisecond)))
			retry = time.After(delay)
		}
		sweep = time.After(sweepAfter)
	}
}
