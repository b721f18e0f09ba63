package registrations

import (
	"context"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/admin/paging"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
)

// ListRegistrations returns the registrations, oldest first.
func (g *Registry) ListRegistrations(
	ctx context.Context, q *adminv1.ListRegistrationsRequest,
) (*adminv1.ListRegistrationsResponse, error) {
	if err := access.RecordedRead(ctx, g.config.ActorOf, g.config.RecordRead, "registration list"); err != nil {
		return nil, err
	}
	var targets []rows.Tag
	visible := g.config.Rows.For(ctx)
	machine := q.GetMachine()
	group := q.GetGroup()
	switch {
	case machine != "" && group != "":
		return nil, status.Error(codes.InvalidArgument, "specify --machine or --group, not both")
	case machine != "":
		targets = targetsOf(machine, rows.Machines.Get(visible, machine))
	case group != "":
		targets = []rows.Tag{rows.OnGroup(group)}
	}
	matching, err := g.filter(visible, q)
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}

	resp := new(adminv1.ListRegistrationsResponse)
	var page []entry
	if q.GetLimit() > 0 {
		var before, after int
		page, before, after = rows.Registrations.Window(matching, int(q.GetSkip()), int(q.GetLimit()), targets...)
		resp.Skipped = uint32(before)
		resp.Omitted = uint32(after)
	} else {
		page, resp.NextPageToken, err = rows.Registrations.Page(matching, q.GetPageToken(), int(q.GetPageSize()), targets...)
		if err != nil {
			return nil, status.Error(codes.InvalidArgument, err.Error())
		}
	}
	describe := g.describer()
	for _, r := range page {
		resp.Registrations = append(resp.Registrations, describe(r.Name, r.Value))
	}
	return resp, nil
}

// filter returns the part of a view that has a request's SPIFFE ID and search words.
func (g *Registry) filter(v rows.Reader, q *adminv1.ListRegistrationsRequest) (rows.Reader, error) {
	if q.GetSpiffeId() == "" && q.GetSearch() == "" {
		return v, nil
	}
	search, err := paging.NewSearch(q.GetSearch())
	if err != nil {
		return nil, err
	}
	domain := v.Document().CurrentDomain(g.config.Domain).URI()
	// Where searches the stored JSON for the path. JSON escapes none of a valid path's characters.
	path := strings.TrimPrefix(q.GetSpiffeId(), domain)
	return rows.Registrations.Where(v, path, func(id string, r *document.Registration) bool {
		spiffeID := domain + r.Path
		if q.GetSpiffeId() != "" && q.GetSpiffeId() != spiffeID {
			return false
		}
		return search.Matches(id, spiffeID, r.Machine, r.Group, r.Hint, strings.Join(r.Selectors, " "),
			strings.Join(r.DNSNames, " "))
	}), nil
}
