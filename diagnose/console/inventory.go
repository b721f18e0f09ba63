package console

import (
	"context"
	"net/url"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/collect"
)

// This file has the lists that all replicas share. The console searches and pages them, because their RPCs cannot
// search.

type registrations struct {
	listing[*adminv1.RegistrationInfo]
	Search string
}

func loadRegistrations(ctx context.Context, f *fleet, query url.Values) (any, error) {
	resp, err := adminv1.NewRegistrationsClient(f.Replicas[0].conn).ListRegistrations(ctx,
		new(adminv1.ListRegistrationsRequest), largeResponse)
	if err != nil {
		return nil, f.explain(err)
	}
	rows := slices.DeleteFunc(resp.Registrations, func(r *adminv1.RegistrationInfo) bool {
		return !f.search.Matches(r.Id, r.SpiffeId, r.Machine, r.Group, r.Hint, strings.Join(r.Selectors, " "),
			strings.Join(r.DnsNames, " "))
	})
	return &registrations{paginate(rows, "registrations", query), query.Get("q")}, nil
}

type revocations struct {
	listing[*chanceryv1.Revocation]
	Search string
	Status *chanceryv1.ListRevocationsResponse
}

func loadRevocations(ctx context.Context, f *fleet, query url.Values) (any, error) {
	answers, err := gather(f, func(c *client.Conn) (*chanceryv1.ListRevocationsResponse, error) {
		return chanceryv1.NewAdminClient(c).ListRevocations(ctx, new(chanceryv1.ListRevocationsRequest), largeResponse)
	})
	if err != nil {
		return nil, err
	}
	resp := answers[0]
	for _, other := range answers[1:] { // each replica knows only its own agents and clients
		resp.NotEnforcing = collect.AppendNew(resp.NotEnforcing, other.NotEnforcing...)
	}
	rows := slices.DeleteFunc(resp.Revocations, func(r *chanceryv1.Revocation) bool {
		p := r.GetPredicate()
		return !f.search.Matches(r.Id, p.GetSerial(), p.GetSpiffeId(), p.GetNode(), r.Reason, r.Actor)
	})
	slices.SortStableFunc(rows, func(a, b *chanceryv1.Revocation) int { return timeOf(b.Time).Compare(timeOf(a.Time)) })
	return &revocations{paginate(rows, "revocations", query), query.Get("q"), resp}, nil
}
