package console

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
)

// ownersTimeout bounds the search for the identities of revoked serials, without which the list is still of use.
const ownersTimeout = pageTimeout / 3

// wholeSerial is the least number of hex digits of a serial that this CA issues.
const wholeSerial = 32

// revocations is the data of the page that lists the revocations.
type revocations struct {
	Listing[*chanceryv1.Revocation]
	Search string
	Status *chanceryv1.ListRevocationsResponse
	Owners map[string]string // the SPIFFE ID of each revoked serial that a log has
	Lookup *lookup           // nil unless the search names a serial or an identity
	// Partial is set if the search may be a part of a serial whose certificate was not found.
	Partial bool
}

// loadRevocations fetches all revocations, and searches and pages them here, because the RPC cannot.
func loadRevocations(ctx context.Context, visit *Visit, query url.Values) (any, error) {
	resp, err := fetchRevocations(ctx, visit)
	if err != nil {
		return nil, err
	}
	v := &revocations{Search: query.Get("q"), Status: resp, Owners: fetchOwners(ctx, visit, resp.Revocations)}
	var covering map[*chanceryv1.Revocation]bool
	var path string
	s := subjectOf(v.Search)
	part := serialPart(v.Search)
	if part != "" && len(part) < wholeSerial {
		s.Serial = cmp.Or(completeSerial(ctx, visit, part), s.Serial)
	}
	if s != (subject{}) {
		v.Lookup, err = lookUp(ctx, visit, s, resp.Revocations)
		if err != nil {
			return nil, err
		}
		covering = v.Lookup.revocations()
		path = v.Lookup.Path
	}
	v.Partial = part != "" && len(part) < wholeSerial && (v.Lookup == nil || len(v.Lookup.Certificates) == 0)
	serial, _ := client.CleanSerial(cmp.Or(s.Serial, v.Search))
	rows := collect.Filter(resp.Revocations, func(r *chanceryv1.Revocation) bool {
		p := r.GetPredicate()
		id := p.GetSpiffeId() + v.Owners[p.GetSerial()] // at most one of the two is set
		named := (path != "" && document.IdentityPath(id) == path) || (serial != "" && p.GetSerial() == serial)
		return covering[r] || named || visit.Search.Matches(r.Id, p.GetSerial(), id, p.GetNode(), r.Reason, r.Actor)
	})
	slices.SortStableFunc(rows, func(a, b *chanceryv1.Revocation) int { return timeOf(b.Time).Compare(timeOf(a.Time)) })
	v.Listing = Paginate(rows, "revocations", query)
	return v, nil
}

// CoversSerial reports whether a revocation covers the certificate whose serial was searched for. A restore does not
// end that.
func (v *revocations) CoversSerial(r *chanceryv1.Revocation) bool {
	return v.Lookup != nil && slices.ContainsFunc(v.Lookup.Certificates, func(c *logged) bool {
		return c.Serial == v.Lookup.Serial && slices.Contains(c.RevokedBy, r)
	})
}

// Count says how many certificates are on the CRLs for a revocation.
func (v *revocations) Count(r *chanceryv1.Revocation) string {
	return client.DescribeCount(r, v.Status.Revocations)
}

func fetchRevocations(ctx context.Context, visit *Visit) (*chanceryv1.ListRevocationsResponse, error) {
	answers, err := Ask(ctx, visit, func(c *client.Conn) (*chanceryv1.ListRevocationsResponse, error) {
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
func fetchOwners(ctx context.Context, visit *Visit, all []*chanceryv1.Revocation) map[string]string {
	q := new(adminv1.SearchLogRequest)
	first := visit.Now()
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
	lifetime := time.Duration(visit.State().MaxTTL) * time.Second
	q.Since = timestamppb.New(first.Add(-lifetime - ca.DefaultMaxTTL))
	ctx, cancel := context.WithTimeout(ctx, ownersTimeout)
	defer cancel()
	found, _ := client.Each(visit.Replicas, func(a *status.Answer) ([]*logged, error) {
		return searchLog(ctx, a.Replica.Conn, q)
	})
	owners := map[string]string{}
	for _, c := range slices.Concat(found...) {
		owners[c.Serial] = c.SPIFFEID
	}
	return owners
}
