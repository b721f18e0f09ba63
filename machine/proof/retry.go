package proof

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/notice"
	"github.com/chancery-project/chancery/internal/oidc"
	"github.com/chancery-project/chancery/internal/text"
)

// attemptTimeout limits each request for a credential.
const attemptTimeout = 10 * time.Second

// retry repeats a request for a credential while it fails transiently, until ctx is done. Machines enroll as they boot,
// often from a script that runs once, and that is when metadata services throttle and networks are still starting.
func retry[T any](ctx context.Context, request func(context.Context) (T, error)) (T, error) {
	pause := backoff.Backoff{Initial: 200 * time.Millisecond, Max: 3 * time.Second, Jitter: 0.5}
	var cause error
	for attempts := 1; ; attempts++ {
		bounded, cancel := context.WithTimeout(ctx, attemptTimeout)
		v, err := request(bounded)
		cancel()
		if err == nil || (!transient(err) && ctx.Err() == nil) {
			return v, err
		}
		if cause == nil || ctx.Err() == nil { // an attempt that was cut short would hide the cause
			cause = err
		}
		if attempts == 1 && ctx.Err() == nil {
			notice.Send(ctx, fmt.Sprintf("Still trying to get the credential: %v.", err))
		}
		if !clock.Sleep(ctx, pause.Next()) {
			return v, fmt.Errorf("%w; gave up after %s", cause, text.Count(attempts, "attempt"))
		}
	}
}

// connectionError is a failure to get a usable response, which may not recur.
type connectionError struct{ error }

func (e connectionError) Unwrap() error { return e.error }

// busy reports whether an HTTP status means that the service is throttling or failing.
func busy(status int) bool { return status == http.StatusTooManyRequests || status >= 500 }

// transient reports whether a service was busy, failing or unreachable.
func transient(err error) bool {
	if e, ok := errors.AsType[*oidc.StatusError](err); ok {
		return busy(e.Code)
	}
	_, unanswered := errors.AsType[connectionError](err)
	_, network := errors.AsType[*net.OpError](err)
	return unanswered || network || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, io.EOF) ||
		errors.Is(err, io.ErrUnexpectedEOF)
}
