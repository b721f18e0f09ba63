package csr

import (
	"errors"
	"fmt"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// errorDomain is the ErrorInfo domain of denial reasons.
const errorDomain = "chancery"

func denied(code codes.Code, reason, format string, args ...any) *Denial {
	return &Denial{Code: code, Reason: reason, Detail: fmt.Sprintf(format, args...)}
}

// revoked returns the denial for an identity that is revoked.
func revoked(id trust.ID) *Denial {
	return denied(codes.PermissionDenied, ReasonRevoked,
		"%s is revoked; it gets no certificate until an admin restores it", id)
}

// refusal turns the error of a signing.Order into a denial. For nil, the result is nil.
func refusal(err error) *Denial {
	if d, withdrawn := err.(*Denial); withdrawn || err == nil {
		return d
	}
	switch {
	case errors.Is(err, ca.ErrKey):
		return badCSR("%v", err)
	case errors.Is(err, ca.ErrName):
		return notAllowed("%v", err)
	case errors.Is(err, ca.ErrNotReady):
		return notReady(err)
	}
	return &Denial{Code: codes.Internal, Reason: ReasonInternal, Detail: err.Error()}
}

// shorten bounds text that came from the network before it goes into a log.
func shorten(s string) string { return text.Shorten(s, 500) }

// outcome is the metric label of a result.
func outcome(d *Denial) string {
	if d == nil {
		return "ok"
	}
	return d.Reason
}

// status returns the gRPC status of a denial, with the message, the stable reason and the retry hint.
func (d *Denial) status(message string) error {
	details := []protoadapt.MessageV1{&errdetails.ErrorInfo{Reason: d.Reason, Domain: errorDomain}}
	if d.RetryAfter > 0 {
		details = append(details, &errdetails.RetryInfo{RetryDelay: durationpb.New(d.RetryAfter)})
	}
	st, err := status.New(d.Code, message).WithDetails(details...)
	if err != nil { // only for code OK, which no denial has
		return status.Error(d.Code, message)
	}
	return st.Err()
}

// defaultRetry is the retry hint when no better estimate exists.
const defaultRetry = time.Second

func unauthenticated(reason, format string, args ...any) *Denial {
	return &Denial{Code: codes.Unauthenticated, Reason: reason, Detail: fmt.Sprintf(format, args...)}
}

// asDenial returns the *Denial in err, and gives a transient one a retry hint if it has none. Any other error becomes
// an internal error.
func asDenial(err error) *Denial {
	if d, ok := errors.AsType[*Denial](err); ok {
		if d.Code == codes.Unavailable && d.RetryAfter == 0 {
			d = &Denial{Code: d.Code, Reason: d.Reason, Detail: d.Detail, RetryAfter: defaultRetry}
		}
		return d
	}
	return &Denial{Code: codes.Internal, Reason: ReasonInternal, Detail: err.Error()}
}

func notReady(err error) *Denial {
	return &Denial{Code: codes.Unavailable, Reason: ReasonNotReady, Detail: err.Error(), RetryAfter: defaultRetry}
}

// message returns the text for the caller. Only an authenticated caller gets the detail, and never that of a server
// error, which can name files and the API server's address.
func (d *Denial) message(c caller) string {
	switch {
	case d.Code == codes.Internal:
		return "internal error; see the server's log"
	case d.Code == codes.Unavailable:
		return "temporarily unavailable: " + d.Reason + "; see the server's log"
	case c.ID.IsZero():
		return "the caller could not be authenticated: " + d.Reason
	}
	return d.Detail
}
