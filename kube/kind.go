package kube

import (
	"context"
	"log/slog"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/clock"
)

const (
	probeTimeout = 10 * time.Second
	// The pauses before the next probe: while the kind is absent, after a failed probe, and after a watch got a 404.
	absentPause  = 3 * time.Second
	failedPause  = 2 * time.Second
	restartPause = time.Second
	// optionalPause replaces absentPause and failedPause for an optional kind, for which nothing waits.
	optionalPause = time.Minute
)

// KindWatch watches a kind whose CRD may be installed, removed or changed to another version at any time. It probes for
// the first version that the API server serves, and watches that until it gets a 404. A failed request never counts as
// an absent kind.
type KindWatch struct {
	// Versions has a watch for each version, in order of preference. Run sets their Hint.
	Versions []*Watch
	// NotFound is called with the last error if every version returned 404. It returns nil if the kind is absent, and
	// otherwise the failure to report.
	NotFound func(ctx context.Context, err error) error
	// Optional also calls NotFound if the list is forbidden, so that a kind without a CRD needs no permission.
	Optional bool
	// OnAbsent is called when the kind is first found absent, and again only after it was served in between.
	OnAbsent func()
	// WrapRun replaces the call of w.Run, for work that belongs to one run of a watch. It must call w.Run. Optional.
	WrapRun func(ctx context.Context, w *Watch)
	// Hint may add a remedy to a failure. Optional.
	Hint   func(error) error
	Logger *slog.Logger

	// stillAbsent reports whether an absent kind is still absent, which spares its probes. It uses a request that all
	// kinds of an API share. Optional.
	stillAbsent func(context.Context) bool

	mu     sync.Mutex // guards the rest
	failed error
	since  time.Time // when failed became non-nil
	absent bool
	stop   context.CancelFunc // of the current watch
}

// Failing returns the current failure of a probe or watch, if any, and when the failures began. A successful probe does
// not clear it; a list, an established watch or an absent kind does.
func (k *KindWatch) Failing() (since time.Time, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.since, k.failed
}

// ClearFailure ends the current failure, for a caller to which any delivered object shows that the kind is readable.
func (k *KindWatch) ClearFailure() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.failed = nil
}

// Absent reports whether the API server is known not to serve the kind.
func (k *KindWatch) Absent() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.absent
}

// Run probes and watches until ctx is canceled. Callbacks are never concurrent, and none is called after it returns.
func (k *KindWatch) Run(ctx context.Context) {
	for _, w := range k.Versions {
		w.Hint = k.watchFailed
		w.working = k.ClearFailure
	}
	for ctx.Err() == nil {
		w, err := k.probe(ctx)
		pause := restartPause
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			if first, err := k.fail(err); first {
				k.Logger.Warn("Kubernetes list failed; retrying", "error", err)
			}
			pause = failedPause
		case w == nil:
			k.markAbsent()
			pause = absentPause
		default:
			k.follow(ctx, w)
		}
		if k.Optional && w == nil {
			pause = optionalPause
		}
		// Pause. For an absent kind, keep pausing as long as the cheap check says that it still is.
		absent := w == nil && err == nil && k.stillAbsent != nil
		for clock.Sleep(ctx, backoff.Jitter(pause, 0.1)) && absent && k.stillAbsent(ctx) {
		}
	}
}

// probe returns the watch of the first version that is served, or nil if the kind is absent.
func (k *KindWatch) probe(ctx context.Context) (_ *Watch, err error) {
	for _, w := range k.Versions {
		limited, cancel := context.WithTimeout(ctx, probeTimeout)
		err = w.Client.Get().Resource(w.Resource).Param("limit", "1").Do(limited).Error()
		cancel()
		if err == nil {
			return w, nil
		}
		mayBeAbsent := apierrors.IsNotFound(err) || (k.Optional && apierrors.IsForbidden(err))
		if !mayBeAbsent {
			return nil, err
		}
	}
	return nil, k.NotFound(ctx, err)
}

// markAbsent records that the kind is absent, and calls OnAbsent if that is news.
func (k *KindWatch) markAbsent() {
	k.mu.Lock()
	first := !k.absent
	k.absent = true
	k.failed = nil
	k.mu.Unlock()
	if first {
		k.OnAbsent()
	}
}

// follow runs a watch until ctx is canceled or its version is no longer served.
func (k *KindWatch) follow(ctx context.Context, w *Watch) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	k.mu.Lock()
	k.absent = false
	k.stop = stop
	k.mu.Unlock()
	if k.WrapRun != nil {
		k.WrapRun(ctx, w)
	} else {
		w.Run(ctx)
	}
}

// watchFailed is the Hint of each watch. After a 404 it stops the watch without recording a failure, so that the next
// probe decides.
func (k *KindWatch) watchFailed(err error) error {
	if !apierrors.IsNotFound(err) {
		_, err = k.fail(err)
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.stop()
	return err
}

// fail records a failure. It returns whether that is the first in a row, and the error with its remedy.
func (k *KindWatch) fail(err error) (first bool, _ error) {
	if k.Hint != nil {
		err = k.Hint(err)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	first = k.failed == nil
	if first {
		k.since = time.Now()
	}
	k.failed = err
	return first, err
}
