package console

import (
	"context"
	"net/url"

	"github.com/chancery-project/chancery/api/adminv1"
)

// registrations is the data of the page that lists the workload registrations.
type registrations struct {
	Listing[*adminv1.RegistrationInfo]
	Search string
}

func loadRegistrations(ctx context.Context, visit *Visit, query url.Values) (any, error) {
	resp, err := adminv1.NewRegistrationsClient(visit.leader()).ListRegistrations(ctx,
		&adminv1.ListRegistrationsRequest{
			Search: query.Get("q"), Skip: uint32((pageOf(query) - 1) * PageSize), Limit: PageSize,
		}, LargeResponse)
	if err != nil {
		return nil, visit.explain(err)
	}
	// paginateFirst needs all rows up to the page. Nil rows stand for those that the server skipped, and are not shown.
	rows := append(make([]*adminv1.RegistrationInfo, resp.GetSkipped()), resp.GetRegistrations()...)
	total := len(rows) + int(resp.GetOmitted())
	return &registrations{paginateFirst(rows, total, "registrations", query), query.Get("q")}, nil
}
