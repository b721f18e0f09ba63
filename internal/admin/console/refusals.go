package console

import (
	"context"
	"net/url"
	"slices"
	"time"

	adminclient "github.com/chancery-project/chancery/internal/admin/client"
	"github.com/chancery-project/chancery/internal/api/inspectionv1"
	"github.com/chancery-project/chancery/internal/lib/clock"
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
	// Each replica may have all rows up to the end of the page.
	request := &inspectionv1.ListRefusalsRequest{Search: query.Get("q"), Limit: uint32(pageOf(query) * pageSize)}
	all, answers, err := askRefusals(ctx, f, request)
	if err != nil {
		return nil, err
	}
	v := &refusals{Search: query.Get("q")}
	total := len(all)
	for _, a := range answers {
		total += int(a.GetOmitted())
		v.Since = clock.Later(v.Since, timeOf(a.GetSince()))
	}
	v.listing = paginateFirst(all, total, "refusals", query)
	return v, nil
}

// askRefusals returns the matching refusals of all replicas, the latest first, and the replicas' answers.
func askRefusals(
	ctx context.Context, f *fleet, request *inspectionv1.ListRefusalsRequest,
) (all []refusal, answers []*inspectionv1.ListRefusalsResponse, err error) {
	answers, err = gather(f, func(c *adminclient.Conn) (*inspectionv1.ListRefusalsResponse, error) {
		return inspectionv1.NewInspectionClient(c).ListRefusals(ctx, request, largeResponse)
	})
	for _, a := range answers {
		for _, r := range a.GetRefusals() {
			all = append(all, refusal{r, a.GetReplica()})
		}
	}
	slices.SortStableFunc(all, func(a, b refusal) int { return timeOf(b.Last).Compare(timeOf(a.Last)) })
	return all, answers, err
}
