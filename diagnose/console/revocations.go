package console

import (
	"context"
	"net/url"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
)

// ownersTimeout bounds the search for the identities of revoked serials, without which the list is still of use.
const ownersTimeout = pageTimeout / 3

// revocations is the data of the page that lists the revocations.
type revocations struct {
	Listing[*chanceryv1.Revocation]
	Search string
	Status *chanceryv1.ListRevocationsResponse
	Owners map[string]string // the SPIFFE ID of each revoked serial that a log has
	Lookup *lookup           // nil unless the search names a serial or an identity
}

// loadRevocations fetches all revocations, and searches and pages them here, because the RPC cannot.
func loadRevocations(ctx context.Context, survey *Survey, query url.Values) (any, error) {
	resp, err := fetchRevocations(ctx, survey)
	if err != nil {
		return nil, err
	}
	v := &revocations{Search: query.Get("q"), Status: resp, Owners: fetchOwners(ctx, survey, resp.Revocations)}
	var covering map[*chanceryv1.Revocation]bool
	var path string
	if s := subjectOf(v.Search); s != (subject{}) {
		v.Lookup, err = lookUp(ctx, survey, s, resp.Revocations)
		if err != nil {
			return nil, err
		}
		covering = v.Lookup.revocations()
		path = v.Lookup.Path
	}
	serial, _ := client.CleanSerial(v.Search)
	rows := collect.Filter(resp.Revocations, func(r *chanceryv1.Revocation) bool {
		p := r.GetPredicate()
		id := p.GetSpiffeId() + v.Owners[p.GetSerial()] // at most one of the two is set
		named := (path != "" && document.IdentityPath(id) == path) || (serial != "" && p.GetSerial() == serial)
		return covering[r] || named || survey.Search.Matches(r.Id, p.GetSerial(), id, p.GetNode(), r.Reason, r.Actor)
	})
	slices.SortStableFunc(rows, func(a, b *chanceryv1.Revocation) int { return timeOf(b.Time).Compare(timeOf(a.Time)) })
	v.Listing = Paginate(rows, "revocations", query)
	return v, nil
}

// Count says how many certificates are on the CRLs for a revocation.
func (v *revocations) Count(r *chanceryv1.Revocation) string {
	return client.DescribeCount(r, v.Status.Revocations)
}

func fetchRevocations(ctx context.Context, survey *Survey) (*chanceryv1.ListRevocationsResponse, error) {
	answers, err := Gather(survey, func(c *client.Conn) (*chanceryv1.ListRevocationsResponse, error) {
		return chanceryv1.NewAdminClient(c).ListRevocations(ctx, new(chanceryv1.ListRevocationsRequest), LargeResponse)
	})
	if err != nil {
		return nil, err
	}
	resp := answers[0]
	for _, other := range answers[1:] { // each replica knows only its own agents and clients
		resp.NotEnforcing = collect.AppendNew(resp.NotEnforcing, other.NotEnforcing...)
	}
	return resp, nil
}

// fetchOwners returns the identities of the revoked serials that it finds in time.
func fetchOwners(ctx context.Context, survey *Survey, all []*chanceryv1.Revocation) map[string]string {
	q := new(adminv1.SearchLogRequest)
	first := survey.Now()
	for _, r := range all {
		if serial := r.GetPredicate().GetSerial(); serial != "" {
			q.Serials = append(q.Serials, serial)
			first = clock.Earlier(first, timeOf(r.Time))
		}
	}
	if q.Serials == nil {
		return nil
	}
	// Search back one lifetime from the first revocation, and a further DefaultMaxTTL. An admin may revoke a
	// certificate that has already expired, in order to revoke its renewals.
	lifetime := time.Duration(survey.State().MaxTTL) * time.Second
	q.Since = timestamppb.New(first.Add(-lifetime - ca.DefaultMaxTTL))
	ctx, cancel := context.WithTimeout(ctx, ownersTimeout)
	defer cancel()
	found, _ := client.Each(survey.Replicas, func(r *replica) ([]*logged, error) { return searchLog(ctx, r.conn, q) })
	owners := map[string]string{}
	for _, c := range slices.Concat(found...) {
		owners[c.Serial] = c.SPIFFEID
	}
	return owners
}
