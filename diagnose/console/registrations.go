package console

import (
	"context"
	"net/url"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/adminv1"
)

type registrations struct {
	listing[*adminv1.RegistrationInfo]
	Search string
}

// loadRegistrations searches and pages in the console, because the RPC cannot.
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
