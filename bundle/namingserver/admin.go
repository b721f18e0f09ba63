package namingserver

import (
	"context"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/naming"
)

// ErrNotConfigured is what a server without secure naming answers to ShowNaming.
var ErrNotConfigured = status.Error(codes.FailedPrecondition,
	"secure naming is not enabled: the server's config has no `naming`")

// maxShown limits the services in a response.
const maxShown = 1000

// ShowNaming returns the identities that may serve one service, each with its reasons. Without a service, it lists the
// identities of up to maxShown services.
func (d *Controller) ShowNaming(
	ctx context.Context, q *chanceryv1.ShowNamingRequest,
) (*chanceryv1.ShowNamingResponse, error) {
	actor, err := d.env.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	service := q.GetService()
	if service != "" {
		if err := naming.CheckName(service); err != nil {
			return nil, status.Error(codes.InvalidArgument, err.Error())
		}
	}
	d.env.RecordRead(actor, "naming show")
	resp := &chanceryv1.ShowNamingResponse{Trouble: d.failures(0)}
	if _, standing := d.engine.Naming().Lookup(service); standing == trust.NamingUnread {
		return nil, status.Error(codes.FailedPrecondition,
			"secure naming data is not available until every cluster has synced; "+strings.Join(resp.Trouble, "; "))
	}
	if service != "" {
		resp.Services = []*chanceryv1.NamedService{explain(d.engine.Why(service))}
		return resp, nil
	}
	all := d.engine.Naming().Services()
	if n := len(all); n > maxShown {
		all = all[:maxShown]
		resp.Omitted = uint64(n - maxShown)
	}
	for _, name := range all {
		one := &chanceryv1.NamedService{Service: name}
		for _, id := range d.engine.Naming().Allowed(name) {
			one.Identities = append(one.Identities, &chanceryv1.NamedIdentity{SpiffeId: id.String()})
		}
		resp.Services = append(resp.Services, one)
	}
	return resp, nil
}

func explain(w naming.Explanation) *chanceryv1.NamedService {
	out := &chanceryv1.NamedService{Service: w.Service, Unknown: w.Standing != trust.NamingKnown, Problems: w.Problems}
	for _, r := range w.Identities {
		out.Identities = append(out.Identities, &chanceryv1.NamedIdentity{
			SpiffeId: r.ID.String(), Because: r.Because, More: uint64(r.More), Until: rpc.Timestamp(r.Until),
		})
	}
	return out
}
