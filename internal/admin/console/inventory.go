package console

import (
	"context"
	"net/url"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/admin/paging"
	"github.com/chancery-project/chancery/internal/api/registrationsv1"
)

// This file has the lists that all replicas share, so the leader's answer is enough. The console searches and pages
// them, because their RPCs cannot search.

type registrations struct {
	listing[*registrationsv1.RegistrationInfo]
	Search  string
	revoked map[string]bool // by path, because a revocation applies to both trust domains of a migration
}

// Revoked reports whether the CA refuses to issue a registration's identity.
func (v *registrations) Revoked(id string) bool { return v.revoked[document.IdentityPath(id)] }

func loadRegistrations(ctx context.Context, f *fleet, query url.Values) (any, error) {
	search, err := paging.NewSearch(query.Get("q"))
	if err != nil {
		return nil, err
	}
	resp, err := registrationsv1.NewRegistrationsClient(f.Replicas[0].conn).ListRegistrations(ctx,
		new(registrationsv1.ListRegistrationsRequest), largeResponse)
	if err != nil {
		return nil, f.explain(err)
	}
	rows := slices.DeleteFunc(resp.Registrations, func(r *registrationsv1.RegistrationInfo) bool {
		return !search.Matches(r.Id, r.SpiffeId, r.Machine, r.Group, r.Hint, strings.Join(r.Selectors, " "),
			strings.Join(r.DnsNames, " "))
	})
	all, err := f.admin().ListRevocations(ctx, new(chanceryv1.ListRevocationsRequest), largeResponse)
	if err != nil {
		return nil, f.explain(err)
	}
	revoked := map[string]bool{}
	for _, r := range all.Revocations {
		if id := r.GetPredicate().GetSpiffeId(); id != "" && r.Restored == nil {
			revoked[document.IdentityPath(id)] = true
		}
	}
	return &registrations{paginate(rows, "registrations", query), query.Get("q"), revoked}, nil
}

type revocations struct {
	listing[*chanceryv1.Revocation]
	Search string
	Status *chanceryv1.ListRevocationsResponse
}

func loadRevocations(ctx context.Context, f *fleet, query url.Values) (any, error) {
	search, err := paging.NewSearch(query.Get("q"))
	if err != nil {
		return nil, err
	}
	resp, err := f.admin().ListRevocations(ctx, new(chanceryv1.ListRevocationsRequest), largeResponse)
	if err != nil {
		return nil, f.explain(err)
	}
	rows := slices.DeleteFunc(resp.Revocations, func(r *chanceryv1.Revocation) bool {
		p := r.GetPredicate()
		return !search.Matches(r.Id, p.GetSerial(), p.GetSpiffeId(), p.GetNode(), r.Reason, r.Actor)
	})
	slices.SortStableFunc(rows, func(a, b *chanceryv1.Revocation) int { return timeOf(b.Time).Compare(timeOf(a.Time)) })
	return &revocations{paginate(rows, "revocations", query), query.Get("q"), resp}, nil
}
