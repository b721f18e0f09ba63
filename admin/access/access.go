// Package access identifies and audits the callers of admin RPCs. The admin service and the components that it
// delegates to share it, so that all of them refuse and record calls in the same way.
//
// Guard looks up each RPC's role in one table (api/roles), so an RPC without a role is refused. It checks the
// caller of an open stream again on each request, and twice a second.
package access

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/ca/audit"
)

// ActorFunc returns the name of the caller, or a gRPC error if the caller is not an admin.
type ActorFunc = func(context.Context) (string, error)

// RecordReadFunc records a read in the audit log without waiting for the write, and not on every call.
type RecordReadFunc = func(actor, detail string)

// Record writes an admin action to the audit log. If it fails, the call must return the error without acting. An RPC
// that viewers may call uses Audited or RecordedRead instead.
func Record(ctx context.Context, log *audit.Log, actor, detail string) error {
	if err := log.Announce(ctx, audit.Record{Actor: actor, Detail: detail}); err != nil {
		return status.Error(codes.Unavailable, err.Error())
	}
	return nil
}

// Audited admits a call once its caller is identified and recorded in the audit log. A viewer's calls beyond its
// budget are only counted.
func Audited(ctx context.Context, actorOf ActorFunc, log *audit.Log, detail string) error {
	actor, err := actorOf(ctx)
	if err != nil || overBudget(ctx, actor) {
		return err
	}
	return Record(ctx, log, actor, detail)
}

// RecordedRead admits a read that monitoring repeats. Unlike Audited, it works while the audit log is unwritable.
func RecordedRead(ctx context.Context, actorOf ActorFunc, recordRead RecordReadFunc, detail string) error {
	actor, err := actorOf(ctx)
	if err != nil {
		return err
	}
	recordRead(actor, detail)
	return nil
}

// ChangeError converts the error of a change to a gRPC status. After a timeout the outcome is unknown, so the message
// names the command that shows it.
func ChangeError(err error, command string) error {
	if r, ok := errors.AsType[*Rejection](err); ok && r.Code == codes.PermissionDenied {
		return r.Status()
	}
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return status.Errorf(codes.Unavailable,
			"the request timed out and may still take effect; check with `%s`: %v", command, err)
	case errors.Is(err, context.Canceled):
		return status.FromContextError(err).Err()
	}
	return status.Error(codes.FailedPrecondition, err.Error())
}
