package satoken

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/go-jose/go-jose/v4"
	"golang.org/x/sync/singleflight"
	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/task"
)

const (
	// minReload is the shortest time between loads that tokens with an unknown key cause. It is also the longest that
	// run waits after a failed load.
	minReload     = 10 * time.Second
	reloadTimeout = 10 * time.Second
)

// keyring holds and reloads an issuer's keys.
type keyring struct {
	open   func(context.Context) (io.ReadCloser, error)
	poll   time.Duration
	issuer string
	log    *slog.Logger

	set    atomic.Pointer[keySet] // nil before the first load
	loaded atomic.Int64           // last successful load, in Unix seconds
	last   atomic.Pointer[attempt]
	flight singleflight.Group // merges concurrent loads
}

// attempt is the result of a load.
type attempt struct {
	at  time.Time
	err error
}

// run reloads the keys periodically, and sooner after a failure, until ctx is canceled.
func (r *keyring) run(ctx context.Context) {
	failure := &task.Failure{Message: "cannot reload the token keys of " + r.issuer, Report: true} // replace logs it
	_ = task.Loop{Failure: failure}.RunTimed(ctx, func(ctx context.Context) (time.Duration, error) {
		wait := r.poll
		err := r.reload(ctx, r.last.Load())
		if err != nil {
			wait = min(wait, minReload)
		}
		if r.current() == nil { // readiness reports the error
			err = task.ErrIdle
		}
		return backoff.Jitter(wait*9/10, 1.0/9), err // 80% to 100% of wait
	})
}

// reload loads the keys, or waits for the load in progress. If a load has finished since last, it returns that result
// instead.
func (r *keyring) reload(ctx context.Context, last *attempt) error {
	ch := r.flight.DoChan("", func() (any, error) {
		if a := r.last.Load(); a != last {
			return nil, a.err
		}
		return nil, r.replace(context.WithoutCancel(ctx))
	})
	select {
	case res := <-ch:
		return res.Err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// replace loads and installs the keys. On an error, the previous keys stay in use. Calls must not overlap.
func (r *keyring) replace(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, reloadTimeout)
	defer cancel()
	data, err := r.read(ctx)
	var set keySet
	var skipped []string
	if err == nil {
		set, skipped, err = parseKeySet(data)
	}
	if err == nil {
		r.loaded.Store(time.Now().Unix())
		if r.install(set) {
			r.log.Info("token keys loaded", "keys", len(set), "left_out", skipped)
		}
	}
	// Publish the attempt last, so that a caller that sees it also sees its keys.
	prev := r.last.Swap(&attempt{time.Now(), err})
	logged := func(err error) bool { return prev != nil && prev.err != nil && prev.err.Error() == err.Error() }
	if err != nil && !logged(err) {
		r.log.Error("loading token keys failed; keeping the last good keys, if any", "error", err)
	}
	return err
}

func (r *keyring) read(ctx context.Context) ([]byte, error) {
	body, err := r.open(ctx)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	// The extra byte lets parseKeySet detect an oversized set.
	data, err := io.ReadAll(io.LimitReader(body, maxKeySet+1))
	if err != nil {
		return nil, fmt.Errorf("reading the key set: %w", err)
	}
	return data, nil
}

// install replaces the key set. Unchanged keys keep their objects. The others are retired, which invalidates the cached
// tokens that they verified.
func (r *keyring) install(set keySet) (changed bool) {
	old := r.current()
	changed = len(old) != len(set)
	for i, k := range set {
		if j := slices.IndexFunc(old, k.same); j >= 0 {
			set[i] = old[j]
		} else {
			changed = true
		}
	}
	r.set.Store(&set)
	for _, k := range old {
		if !slices.Contains(set, k) {
			k.retired.Store(true)
		}
	}
	return changed
}

// find returns the key for a token's key ID and algorithm. If there is none, it reloads the keys, subject to the rate
// limit, because the issuer may have added one.
func (r *keyring) find(ctx context.Context, kid string, alg jose.SignatureAlgorithm) (*key, error) {
	if k := r.current().find(kid, alg); k != nil {
		return k, nil
	}
	err := r.reloadRateLimited(ctx)
	if k := r.current().find(kid, alg); k != nil {
		return k, nil
	}
	if err != nil { // the key may be in the set that failed to load
		return nil, &csr.Denial{
			Code: codes.Unavailable, Reason: csr.ReasonNotReady,
			Detail: fmt.Sprintf("no key %.80q for %s, and loading keys failed: %v", kid, alg, err),
		}
	}
	return nil, refuse(csr.ReasonTokenKey, "the issuer has no key %.80q for %s", kid, alg)
}

// reloadRateLimited is reload for loads that unauthenticated callers can cause. Within minReload of the last attempt,
// it returns that attempt's error instead.
func (r *keyring) reloadRateLimited(ctx context.Context) error {
	a := r.last.Load()
	if a != nil && time.Since(a.at) < minReload {
		return a.err
	}
	return r.reload(ctx, a)
}

func (r *keyring) current() keySet {
	if p := r.set.Load(); p != nil {
		return *p
	}
	return nil
}

func (r *keyring) ready() error {
	if r.set.Load() != nil {
		return nil
	}
	if a := r.last.Load(); a != nil && a.err != nil {
		return a.err
	}
	return errors.New("not loaded yet")
}
