package distribute

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/trust"
)

// recentRevocation is how long after a revocation a replica may still have signed a token of its identity.
const recentRevocation = 10 * time.Second

// Restore lets a revoked identity get certificates again, unless the parent has revoked it.
func (a *Admin) Restore(ctx context.Context, q *chanceryv1.RestoreRequest) (*chanceryv1.RestoreResponse, error) {
	actor, err := a.config.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	id, err := trust.ParseID(q.GetSpiffeId())
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	if err := checkRestorable(a.config.state(), id); err != nil {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	awaitNewSecond(a.config.state().Revocations, id)
	if err := a.manager.Restore(context.WithoutCancel(ctx), markScoped(ctx, actor), id); err != nil {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	return &chanceryv1.RestoreResponse{}, nil
}

// markScoped marks the actor of a call that only a scope permits.
func markScoped(ctx context.Context, actor string) string {
	if rows.LimitOf(ctx) != nil {
		return document.ScopedActor(actor)
	}
	return actor
}

// awaitNewSecond waits for the next whole second if an identity has just been revoked. Agents tell its old tokens from
// its new ones by the claim iat, which has whole seconds.
func awaitNewSecond(all []document.Revocation, id trust.ID) {
	if slices.ContainsFunc(all, func(r document.Revocation) bool {
		return r.Names(id) && r.Restored == nil && time.Since(r.Time) < recentRevocation
	}) {
		time.Sleep(time.Second - time.Duration(time.Now().Nanosecond()))
	}
}

// checkRestorable refuses to restore an identity that the parent has revoked.
func checkRestorable(s *document.DomainState, id trust.ID) error {
	if s.Parent != nil && slices.ContainsFunc(s.Revocations, func(r document.Revocation) bool {
		return r.Names(id) && r.Restored == nil && slices.Contains(s.Parent.Revoked, r.ID)
	}) {
		return fmt.Errorf("the parent has revoked %s; run `chancery restore %[1]s` there", id)
	}
	return nil
}
