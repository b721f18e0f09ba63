package console

import (
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"net/url"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/paging"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/collect"
)

// identities is the data of the page that lists the certificates in use.
type identities struct {
	Listing[*adminv1.IdentityInUse]
	Search, Sort  string
	Node, Cluster string // the only node that is listed; empty for all
	InUse         uint64
	Expiry        *histogram       // of the rows that match the search
	Range         *bar             // the part of Expiry that is listed; nil for all
	Unfiltered    string           // a link without Node and Range
	Lookup        *lookup          // nil unless the search names a serial or an identity
	Logged        Listing[*logged] // the certificates that Lookup found in the logs
}

func loadIdentities(ctx context.Context, visit *Visit, query url.Values) (any, error) {
	v := &identities{Search: query.Get("q"), Sort: query.Get("sort"), Node: query.Get("node"),
		Cluster: query.Get("cluster"), Range: rangeOf(query.Get("expires")),
		Unfiltered: Link("identities", nil, "q", query.Get("q"), "sort", query.Get("sort"))}
	now := visit.Now()
	q := &adminv1.IdentityQuery{Search: v.Search, Node: v.Node, Cluster: v.Cluster, ByExpiry: v.Sort == "expiry",
		Limit: PageSize, ExpiryBounds: expiryBounds(now), Cursor: parseCursor(query.Get("after"))}
	if before := parseCursor(query.Get("before")); before != nil {
		q.Cursor = before
		q.Backward = true
	}
	if s := subjectOf(v.Search); s != (subject{}) {
		// The logs are searched too, because the replicas list only the newest certificate of each connected holder.
		revoked, err := fetchRevocations(ctx, visit)
		if err != nil {
			return nil, err
		}
		v.Lookup, err = lookUp(ctx, visit, s, revoked.Revocations)
		if err != nil {
			return nil, err
		}
		v.Logged = Paginate(v.Lookup.Certificates, "identities", query)
		q.Search = cmp.Or(s.Serial, v.Lookup.Path, s.ID)
	}
	if v.Range != nil {
		q.ExpiresAfter, q.ExpiresBy = v.Range.bounds(now)
	}
	rows, counts, err := fetchIdentities(ctx, visit, q)
	if err == nil && len(rows) == 0 && counts.Matching > 0 { // the rows beyond the cursor are gone
		q.Cursor = nil
		q.Backward = false
		rows, counts, err = fetchIdentities(ctx, visit, q)
	}
	if err != nil {
		return nil, err
	}
	if absent := len(visit.Installation().AbsentMachines); absent > 0 {
		visit.AddGap(plural(absent, "machine is",
			"machines are") + " connected to no replica. The certificates of " +
			"absent agents are not listed, and may expire sooner. `chancery status --verbose` names the machines.")
	}
	v.InUse = counts.InUse
	v.Expiry = newHistogram(counts, now, query)
	// skipped is the number of rows on earlier pages. A page that was read backward lies before the cursor itself.
	skipped := int(counts.BeforeCursor)
	if q.Backward {
		skipped -= len(rows)
	}
	v.Rows = rows
	v.First = skipped + 1
	v.Last = skipped + len(rows)
	v.Total = int(counts.Matching)
	if len(rows) > 0 {
		v.LinkByCursor(PageSize, "identities", query, cursorOf(rows[0]), cursorOf(rows[len(rows)-1]))
	}
	return v, nil
}

// cursorOf encodes a row for a link. Unlike a page number, it tells each replica where its part of the page starts.
func cursorOf(x *adminv1.IdentityInUse) string {
	data, _ := proto.Marshal(x) // it was decoded from protobuf
	return base64.RawURLEncoding.EncodeToString(data)
}

// parseCursor returns nil for anything but a result of cursorOf.
func parseCursor(s string) *adminv1.IdentityInUse {
	x := new(adminv1.IdentityInUse)
	if data, err := base64.RawURLEncoding.DecodeString(s); err != nil || s == "" || proto.Unmarshal(data, x) != nil {
		return nil
	}
	return x
}

// identitySource is one replica's answer to a query.
type identitySource struct {
	conn *client.Conn
	*adminv1.ListIdentitiesResponse
}

func (s *identitySource) ask(ctx context.Context, q *adminv1.IdentityQuery) (err error) {
	s.ListIdentitiesResponse, err = adminv1.NewInspectionClient(s.conn).ListIdentities(ctx,
		&adminv1.ListIdentitiesRequest{Query: q}, LargeResponse)
	return err
}

// fetchIdentities returns a page of the certificates of all replicas. It counts each holder once, although two replicas
// report one that has moved between them.
func fetchIdentities(
	ctx context.Context, visit *Visit, q *adminv1.IdentityQuery,
) ([]*adminv1.IdentityInUse, *adminv1.IdentityCounts, error) {
	q.WantHolders = len(visit.Replicas) > 1
	sources, err := Ask(ctx, visit, func(c *client.Conn) (*identitySource, error) {
		s := &identitySource{conn: c}
		return s, s.ask(ctx, q)
	})
	if err != nil {
		return nil, nil, err
	}
	if err := removeSuperseded(ctx, sources, q); err != nil {
		return nil, nil, visit.explain(err)
	}
	var rows []*adminv1.IdentityInUse
	var omitted uint64
	sum := &adminv1.IdentityCounts{ByExpiry: make([]uint64, len(q.ExpiryBounds)+1)}
	for _, s := range sources {
		rows = append(rows, s.Identities...)
		omitted += s.Omitted
		sum.InUse += s.Counts.InUse
		sum.Matching += s.Counts.Matching
		sum.BeforeCursor += s.Counts.BeforeCursor
		sum.LastExpiry = max(sum.LastExpiry, s.Counts.LastExpiry)
		for i := range min(len(s.Counts.ByExpiry), len(sum.ByExpiry)) {
			sum.ByExpiry[i] += s.Counts.ByExpiry[i]
		}
	}
	if omitted > 0 {
		visit.AddGap(fmt.Sprintf("The list lacks %s, because there are too many.",
			plural(omitted, "certificate", "certificates")))
	}
	slices.SortFunc(rows, paging.Compare(q))
	return paging.Nearest(rows, q.Limit, q.Backward), sum, nil
}

// removeSuperseded repeats the query at the replicas that list a holder whose latest certificate is at another.
func removeSuperseded(ctx context.Context, sources []*identitySource, q *adminv1.IdentityQuery) error {
	superseded := paging.Superseded(collect.Map(sources, (*identitySource).GetCounts))
	_, errs := client.Each(sources, func(s *identitySource) (struct{}, error) {
		again := proto.CloneOf(q)
		again.WantHolders = false
		again.Superseded = superseded[slices.Index(sources, s)]
		if again.Superseded == nil {
			return struct{}{}, nil
		}
		return struct{}{}, s.ask(ctx, again)
	})
	return cmp.Or(errs...)
}
