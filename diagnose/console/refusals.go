package console

import (
	"context"
	"net/url"
	"slices"
	"time"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/clock"
)

// refusal is a row of the list of refused requests.
type refusal struct {
	*adminv1.RecentRefusal
	Replica string
}

// refusals is the data of the page that lists refused requests.
type refusals struct {
	Listing[refusal]
	Search string
	Since  time.Time // the latest start of a replica
}

func loadRefusals(ctx context.Context, survey *Survey, query url.Values) (any, error) {
	// All rows up to the end of the page may come from one replica, so each replica is asked for that many.
	request := &adminv1.ListRefusalsRequest{Search: query.Get("q"), Limit: uint32(pageOf(query) * PageSize)}
	all, answers, err := fetchRefusals(ctx, survey, request)
	if err != nil {
		return nil, err
	}
	v := &refusals{Search: query.Get("q")}
	total := len(all)
	for _, a := range answers {
		total += int(a.GetOmitted())
		v.Since = clock.Later(v.Since, timeOf(a.GetSince()))
	}
	v.Listing = paginateFirst(all, total, "refusals", query)
	return v, nil
}

// fetchRefusals returns the matching refusals of all replicas, the latest first, and the replicas' answers.
func fetchRefusals(
	ctx context.Context, survey *Survey, request *adminv1.ListRefusalsRequest,
) (all []refusal, answers []*adminv1.ListRefusalsResponse, err error) {
	answers, err = Gather(survey, func(c *client.Conn) (*adminv1.ListRefusalsResponse, error) {
		return adminv1.NewInspectionClient(c).ListRefusals(ctx, request, LargeResponse)
	})
	for _, a := range answers {
		for _, r := range a.GetRefusals() {
			all = append(all, refusal{r, a.GetReplica()})
		}
	}
	slices.SortStableFunc(all, func(a, b refusal) int { return timeOf(b.Last).Compare(timeOf(a.Last)) })
	return all, answers, err
}
