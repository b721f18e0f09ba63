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

// checkEvery is how often Run looks whether the files are still as they were written.
const checkEvery = 2 * time.Second

// Config configures a Writer.
type Config struct {
	Dir      string
	Formats  []string
	Password string // for FormatPKCS12
	Access   Access
	Reloader Reloader    // may be nil
	Warn     func(error) // receives the problems that leave the files usable
	Outdated func() bool // reports whether Run must run the last job again; may be nil
	// Volume means that Dir is the root of a tmpfs. The writer then writes nowhere else, whatever happens to the path.
	Volume bool
}

// Writer keeps the files of one directory. It is not safe for concurrent use.
type Writer struct {
	cfg      Config
	dir      directory
	reported string // the last result of Unread
	identity string // the path of the SPIFFE ID that Choose has settled on
	repairs  repairs

	jobs   <-chan func() error // nil outside Run
	job    func() error        // the latest of them
	reload *reload             // nil unless one is running, or its result has not been taken
}

// Open creates and locks the directory. It fails if another writer has it.
func Open(c Config) (*Writer, error) {
	w := &Writer{cfg: c}
	w.dir = directory{path: filepath.Clean(c.Dir), access: c.Access, volume: c.Volume, delay: clockTick}
	if err := w.dir.open(); err != nil {
		return nil, w.explain(err)
	}
	if err := c.Access.checkReachable(c.Dir); err != nil { // only a warning, because an ACL may let them in
		c.Warn(err)
	}
	return w, nil
}

// Close waits for a reload, whose context must be canceled. It removes replaced sets and unlocks the directory.
func (w *Writer) Close() {
	if w.reload != nil {
		<-w.reload.done
		w.reload = nil
	}
	w.sweep()
	w.dir.close()
}

// sweep removes the replaced sets, and only warns if that fails.
func (w *Writer) sweep() {
	if !w.dir.locked() {
		return
	}
	if err := w.dir.sweep(); err != nil {
		w.cfg.Warn(w.explain(fmt.Errorf("removing old files: %w", err)))
	}
}

// explain adds the directory, and any remedy, to an error.
func (c Config) explain(err error) error {
	return fmt.Errorf("--write %s: %w", c.Dir, explainAccess(err))
}

func (w *Writer) explain(err error) error { return w.cfg.explain(err) }

// Write replaces the files, unless they already have this content. In a volume that was unmounted, it does so for the
// running containers, and then fails.
func (w *Writer) Write(c Content) error {
	w.unread() // records a read of the set that is about to be replaced
	files, err := c.files(w.cfg.Formats, w.cfg.Password)
	if err == nil {
		err = w.store(files)
	}
	if err == nil {
		err = w.dir.checkMounted()
	}
	if err != nil {
		return w.explain(err)
	}
	return nil
}

// take makes a job the latest one. Its files are new, so they are written even if the writer has given up repairs.
func (w *Writer) take(job func() error) {
	w.job = job
	w.repairs = repairs{}
}

// Run runs each job until it succeeds or the next arrives, with backoff, and returns when ctx is canceled. A nil
// job only stops the retries. The last job runs again if its files are removed or overwritten, or the result of Unread
// changes. Jobs may use the Writer.
func (w *Writer) Run(ctx context.Context, jobs <-chan func() error) {
	delays := backoff.Backoff{Initial: 500 * time.Millisecond, Max: 30 * time.Second, Jitter: 0.1}
	w.jobs = jobs
	// failed is set if the job's last run failed. restorable is set if that run left the files in place. One that could
	// not write them is left to the backoff.
	var failed, restorable bool
	var retry, sweep <-chan time.Time
	check := time.Tick(checkEvery)
	for {
		select {
		case <-ctx.Done():
			return
		case <-sweep:
			w.sweep()
			continue
		// Each case that does not continue runs the last job again.
		case <-check:
			switch state := w.dir.condition(); {
			case w.job == nil || (failed && !restorable):
				continue
			case state == removed:
				w.cfg.Warn(w.explain(errors.New("the files were removed; writing them again")))
			case state == overwritten:
			case !failed && w.dir.checkMounted() != nil:
			case !failed && w.cfg.Outdated != nil && w.cfg.Outdated():
			case failed || w.unread() == w.reported:
				continue
			}
		case job := <-jobs:
			w.take(job)
			delays.Reset()
		case <-retry:
		}
		if retry = nil; w.job == nil {
			continue
		}
		err := w.job()
		if errors.Is(err, ErrReloadPending) && ctx.Err() == nil {
			retry = time.After(0)
			continue
		}
		failed = err != nil
		restorable = w.dir.condition() == intact
		if failed && ctx.Err() == nil {
			delay := delays.Next()
			w.cfg.Warn(fmt.Errorf("%w; retrying in %s", err, delay.Round(100*time.Millisecond)))
			retry = time.After(delay)
		}
		sweep = time.After(sweepAfter)
	}
}
