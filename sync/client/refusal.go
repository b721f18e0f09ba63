package client

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

// Refused is the server's refusal of a request.
type Refused struct {
	Code    codes.Code
	Reason  string
	Message string
	After   time.Duration // retry hint; 0 = none

	keyType string
}

// KeyType returns the type of key with which the request may succeed at once, or "".
func (r *Refused) KeyType() string { return r.keyType }

// Error implements error.
func (r *Refused) Error() string {
	return fmt.Sprintf("refused by the server: %s (%s, %s)", r.Message, r.Reason, r.Code)
}

// RetryAfter returns how long the server asked to wait.
func (r *Refused) RetryAfter() time.Duration { return r.After }

// Transient reports whether the server was busy or not ready, so that the same request may succeed shortly.
func (r *Refused) Transient() bool {
	return r.Code == codes.ResourceExhausted || r.Code == codes.Unavailable
}

// refusedOf converts the refusal of one request of a batch.
func refusedOf(r *chanceryv1.Refusal) *Refused {
	return &Refused{
		codes.Code(r.GetCode()), r.GetReason(), r.GetMessage(), r.GetRetryAfter().AsDuration(), r.GetKeyType(),
	}
}

// refusedBy converts a status with a reason into a Refused.
func refusedBy(err error) error {
	st, ok := status.FromError(err)
	if !ok {
		return err
	}
	r := &Refused{Code: st.Code(), Message: st.Message()}
	for _, d := range st.Details() {
		switch d := d.(type) {
		case *errdetails.ErrorInfo:
			r.Reason = d.GetReason()
		case *errdetails.RetryInfo:
			r.After = d.GetRetryDelay().AsDuration()
		}
	}
	if r.Reason == "" { // a transport error, not a denial
		return fmt.Errorf("calling the server: %w", err)
	}
	return r
}

// refusedFor reports whether a server, or any of several, refused a call for one of the reasons.
func refusedFor(err error, reasons ...string) bool {
	if all, ok := errors.AsType[Failures](err); ok {
		return slices.ContainsFunc(all, func(f Failure) bool { return refusedFor(f.Err, reasons...) })
	}
	r, ok := errors.AsType[*Refused](err)
	return ok && slices.Contains(reasons, r.Reason)
}
