package console

import (
	"context"
	"net/url"
	"slices"
	"time"

	adminclient "github.com/chancery-project/chancery/internal/admin/client"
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
	answers, err := gather(f, func(c *adminclient.Conn) (*inspectionv1.ListRefusalsResponse, error) {
		return inspectionv1.NewInspectionClient(c).ListRefusals(ctx, new(inspectionv1.ListRefusalsRequest), largeResponse)
	})
	if err != nil {
		return nil, err
	}
	v, words := &refusals{Search: query.Get("q")}, searchOf(query)
	var all []refusal
	for _, a := range answers {
		if since := timeOf(a.GetSince()); since.After(v.Since) {
			v.Since = since
		}
		for _, r := range a.GetRefusals() {
			if words.matches(r.GetReason(), r.GetDetail(), r.GetCaller(), r.GetRequested(), r.GetPod(), r.GetRemote()) {
				all = append(all, refusal{r, a.GetReplica()})
			}
		}
	}
	slices.SortStableFunc(all, func(a, b refusal) int { return timeOf(b.Last).Compare(timeOf(a.Last)) })
	v.listing = paginate(all, "refusals", query)
	return v, nil
}
