package console

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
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

func loadRefusals(ctx context.Context, visit *Visit, query url.Values) (any, error) {
	// All rows up to the end of the page may come from one replica, so each replica is asked for that many.
	search, err := inAnyDomain(ctx, visit, query.Get("q"))
	if err != nil {
		return nil, err
	}
	request := &adminv1.ListRefusalsRequest{Search: search, Limit: uint32(pageOf(query) * PageSize)}
	all, answers, err := fetchRefusals(ctx, visit, request)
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

// inAnyDomain replaces each of the CA's SPIFFE IDs in a search with its path, which a migration keeps.
func inAnyDomain(ctx context.Context, visit *Visit, search string) (string, error) {
	if !strings.Contains(search, "spiffe://") {
		return search, nil
	}
	lineage, err := client.FetchLineage(ctx, visit.leader())
	if err != nil {
		return "", visit.explain(err)
	}
	words := strings.Fields(search)
	for i, word := range words {
		if client.IsID(word) && client.CheckID(word) == nil && lineage.Owns(word) {
			words[i] = cmp.Or(document.IdentityPath(word), word)
		}
	}
	return strings.Join(words, " "), nil
}

// fetchRefusals returns the matching refusals of all replicas, the latest first, and the replicas' answers.
func fetchRefusals(
	ctx context.Context, visit *Visit, request *adminv1.ListRefusalsRequest,
) (all []refusal, answers []*adminv1.ListRefusalsResponse, err error) {
	answers, err = Ask(ctx, visit, func(c *client.Conn) (*adminv1.ListRefusalsResponse, error) {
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
