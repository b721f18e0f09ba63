package access

import (
	"fmt"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/ca/audit"
)

// Rejection is why the request of an admitted caller changed nothing. Its reason is stable.
type Rejection struct {
	Code            codes.Code
	Reason, Message string
}

// Reject returns a Rejection with the code FailedPrecondition.
func Reject(reason, format string, args ...any) *Rejection {
	return &Rejection{codes.FailedPrecondition, reason, fmt.Sprintf(format, args...)}
}

// Error returns the reason and the message.
func (r *Rejection) Error() string { return r.Reason + ": " + r.Message }

// Record writes the rejection of a command to the audit log, which reports its own write errors.
func (r *Rejection) Record(log *audit.Log, actor, command string) {
	_ = log.Append(audit.Record{
		Event: audit.Denied, Reason: r.Reason, Actor: actor, Detail: command + ": " + r.Message,
	})
}

// Status returns the rejection as a gRPC error, with the reason in its details.
func (r *Rejection) Status() error {
	s := status.New(r.Code, r.Error())
	if detailed, err := s.WithDetails(&errdetails.ErrorInfo{Reason: r.Reason, Domain: "chancery"}); err == nil {
		s = detailed
	}
	return s.Err()
}
