package svidfiles

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// reloadGrace is how long new files wait for a running reload. Otherwise the program could read the old certificate and
// the new key.
const reloadGrace = 3 * time.Second

// Reloader makes a program read the files again, which were replaced at a given time.
type Reloader interface {
	Reload(_ context.Context, written time.Time) error
}

// ErrReloadPending is the result of a job that had to leave its reload to the next one. It is no failure.
var ErrReloadPending = errors.New("the program has not reloaded the files yet")

// Deferred is the error of a Reloader that cannot reload its program yet. It is no failure, so the job runs again only
// when Config.Outdated says so.
type Deferred struct {
	Why   string // the program may not have the files; empty if it has them, or reads them when it starts
	Fault bool   // somebody must correct that
}

// Error returns Why.
func (d *Deferred) Error() string { return d.Why }

// SetReloader replaces Config.Reloader. The files count as reloaded only if a Reloader of the same name has done that.
func (w *Writer) SetReloader(r Reloader, name string) {
	if w.reload != nil && name != w.dir.reloader {
		w.reload.set = "" // its result no longer counts
	}
	w.cfg.Reloader = r
	w.dir.reloader = name
}

// Reloads reports whether the writer has a Reloader.
func (w *Writer) Reloads() bool { return w.cfg.Reloader != nil }

// Remember stores a Reloader's state in a file beside the sets.
func (w *Writer) Remember(name, state string) error { return w.dir.held.note(name, []byte(state)) }

// reload is a running call of the Reloader.
type reload struct {
	set   string           // the name of the set that it is for
	grace <-chan time.Time // fires after reloadGrace; nil once it has
	done  chan error
}

// Reload makes the program reload the files, unless that has succeeded since they last changed. Only one reload runs at
// a time. In a job of Run, a slow one continues in the background while the next job writes its files.
func (w *Writer) Reload(ctx context.Context) error {
	if w.reload == nil {
		if w.cfg.Reloader == nil || w.dir.reloaded() {
			return nil
		}
		w.reload = &reload{set: w.dir.currentName(), grace: time.After(reloadGrace), done: make(chan error, 1)}
		done := w.reload.done
		written := w.dir.written()
		reloader := w.cfg.Reloader
		go func() { done <- reloader.Reload(ctx, written) }()
	}
	for r := w.reload; ; {
		// A new job interrupts the wait only after the grace period. A nil channel blocks.
		jobs := w.jobs
		if r.grace != nil {
			jobs = nil
		}
		select {
		case <-r.grace:
			r.grace = nil
		case job := <-jobs:
			w.take(job)
			return ErrReloadPending
		case err := <-r.done:
			w.reload = nil
			return w.reloadEnded(r.set, err)
		}
	}
}

// reloadEnded handles the result of the reload of a set. It marks the set as reloaded, unless another has replaced it
// meanwhile.
func (w *Writer) reloadEnded(set string, err error) error {
	// A reload command may edit the files. A repair would run it again, without end.
	if _, ok := w.cfg.Reloader.(Command); ok && set == w.dir.currentName() {
		w.dir.acceptEdits()
	}
	_, deferred := errors.AsType[*Deferred](err)
	switch {
	case err != nil && !deferred:
		return fmt.Errorf("the files are written, but the reload failed: %w", err)
	case set != w.dir.currentName():
		return ErrReloadPending
	case deferred:
		return err
	}
	if err := w.dir.markReloaded(); err != nil {
		w.cfg.Warn(w.explain(fmt.Errorf("recording the reload, which may be repeated: %w", err)))
	}
	return nil
}
