package console

import (
	"context"
	"net/url"
	"slices"
	"time"

	adminclient "github.com/chancery-project/chancery/internal/admin/client"
	"github.com/chancery-project/chancery/internal/admin/paging"
	"github.com/chancery-project/chancery/internal/api/inspectionv1"
)

type refusal struct {
	*inspectionv1.RecentRefusal
	Replica string
}

type refusals struct {
	listing[refusal]
	Search string
	Since  time.Time // the latest start of a replica
}

func loadRefusals(ctx context.Context, f *fleet, query url.Values) (any, error) {
	search, err := paging.NewSearch(query.Get("q"))
	if err != nil {
		return nil, err
	}
	// Each replica may have all rows up to the end of the page.
	request := &inspectionv1.ListRefusalsRequest{Search: query.Get("q"), Limit: uint32(pageOf(query) * pageSize)}
	answers, err := gather(f, func(c *adminclient.Conn) (*inspectionv1.ListRefusalsResponse, error) {
		return inspectionv1.NewInspectionClient(c).ListRefusals(ctx, request, largeResponse)
	})
	if err != nil {
		return nil, err
	}
	v, omitted := &refusals{Search: query.Get("q")}, 0
	var all []refusal
	for _, a := range answers {
		omitted += int(a.GetOmitted())
		if since := timeOf(a.GetSince()); since.After(v.Since) {
			v.Since = since
		}
		for _, r := range a.GetRefusals() {
			if search.MatchesRefusal(r) { // an older server ignores the search
				all = append(all, refusal{r, a.GetReplica()})
			}
		}
	}
	slices.SortStableFunc(all, func(a, b refusal) int { return timeOf(b.Last).Compare(timeOf(a.Last)) })
	v.listing = paginateFirst(all, len(all)+omitted, "refusals", query)
	return v, nil
}
