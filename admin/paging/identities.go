package paging

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/collect"
)

// This file pages the certificates in use. The holder of a certificate is the pod or program that uses it. Several
// replicas may list one holder. The client then finds the outdated entries with Superseded, and repeats its query so
// that each replica leaves them out.

// maxRows limits the rows of a page, and the number of bounds in the histogram of expiries.
const maxRows = 1000

// Compare returns the order of a query's rows. The rows of different holders are never equal, so a page can start at
// any row without skipping one.
func Compare(q *adminv1.IdentityQuery) func(a, b *adminv1.IdentityInUse) int {
	return func(a, b *adminv1.IdentityInUse) int {
		if q.GetByExpiry() {
			if c := cmp.Compare(expiryOf(a), expiryOf(b)); c != 0 {
				return c
			}
		}
		if c := strings.Compare(a.SpiffeId, b.SpiffeId); c != 0 {
			return c
		}
		return cmp.Or(strings.Compare(a.Pod, b.Pod), strings.Compare(a.Node, b.Node), bytes.Compare(a.Serial, b.Serial),
			strings.Compare(a.Cluster, b.Cluster), strings.Compare(a.Via, b.Via))
	}
}

func expiryOf(x *adminv1.IdentityInUse) int64 { return x.GetNotAfter().GetSeconds() }

// Selector answers a query in one pass over a replica's certificates. It keeps only the rows of the page.
type Selector struct {
	query      *adminv1.IdentityQuery
	search     *Search
	compare    func(a, b *adminv1.IdentityInUse) int
	superseded []uint64 // the holders to leave out, sorted
	key        []byte   // reused for each row

	rows   []*adminv1.IdentityInUse // the nearest to the cursor first
	counts *adminv1.IdentityCounts
}

// NewSelector validates a query.
func NewSelector(q *adminv1.IdentityQuery) (*Selector, error) {
	search, err := NewSearch(q.GetSearch())
	switch bounds := q.GetExpiryBounds(); {
	case err != nil:
		return nil, err
	case q.GetLimit() > maxRows:
		return nil, fmt.Errorf("a page has at most %d rows, not %d", maxRows, q.GetLimit())
	case len(bounds) > maxRows || !slices.IsSorted(bounds):
		return nil, fmt.Errorf("expiry_bounds must be at most %d times in ascending order", maxRows)
	}
	s := &Selector{query: q, search: search, compare: Compare(q), superseded: slices.Clone(q.GetSuperseded()),
		counts: &adminv1.IdentityCounts{ByExpiry: make([]uint64, len(q.GetExpiryBounds())+1)}}
	slices.Sort(s.superseded)
	return s, nil
}

// Add counts a certificate, and copies it if it is on the page so far. Each count includes the rows that have passed
// the filters before it: InUse all that are not superseded, ByExpiry those that match the node and the search, and
// Matching those that are also in the range of expiries.
func (s *Selector) Add(x *adminv1.IdentityInUse) {
	q := s.query
	c := s.counts
	expiry := expiryOf(x)
	if q.GetWantHolders() || len(s.superseded) > 0 {
		holder := s.holderOf(x)
		if _, found := slices.BinarySearch(s.superseded, holder); found {
			return
		}
		if q.GetWantHolders() {
			c.Holders = append(c.Holders, holder)
			c.HolderExpiries = append(c.HolderExpiries, expiry)
		}
	}
	c.InUse++
	state := ""
	if x.Revoked {
		state = "revoked"
	}
	elsewhere := q.GetNode() != "" && (x.Node != q.GetNode() || x.Cluster != q.GetCluster())
	if elsewhere || !s.search.matches([]string{x.SpiffeId, x.Pod, x.Node, x.Via, state}, x.Serial, x.Issuer) {
		return
	}
	bucket, _ := slices.BinarySearch(q.GetExpiryBounds(), expiry)
	c.ByExpiry[bucket]++
	c.LastExpiry = max(c.LastExpiry, expiry)
	after := q.GetExpiresAfter()
	by := q.GetExpiresBy()
	if (after != 0 && expiry <= after) || (by != 0 && expiry > by) {
		return
	}
	c.Matching++
	if q.GetCursor() != nil {
		order := s.compare(x, q.GetCursor())
		// The cursor's own row is on no page: it counts as being on the side that the page does not come from.
		before := order < 0 || (order == 0 && !q.GetBackward())
		if before {
			c.BeforeCursor++
		}
		if before != q.GetBackward() {
			return
		}
	}
	s.keep(x)
}

// holderOf returns the fingerprint of the holder of a certificate. Outside a pod, only the serial identifies it.
func (s *Selector) holderOf(x *adminv1.IdentityInUse) uint64 {
	s.key = s.key[:0]
	for _, field := range [...]string{x.SpiffeId, x.Cluster, x.Pod, x.Via} {
		s.key = append(append(s.key, field...), 0)
	}
	if x.Pod == "" {
		s.key = append(s.key, x.Serial...)
	}
	return Fingerprint(s.key)
}

// keep inserts a copy of a row into the page. If the page is full, the row that is farthest from the cursor is dropped.
func (s *Selector) keep(x *adminv1.IdentityInUse) {
	distance := func(a, b *adminv1.IdentityInUse) int {
		if s.query.GetBackward() {
			a, b = b, a
		}
		return s.compare(a, b)
	}
	if n := len(s.rows); n == int(s.query.GetLimit()) {
		if n == 0 || distance(x, s.rows[n-1]) >= 0 {
			return
		}
		s.rows = s.rows[:n-1]
	}
	i, _ := slices.BinarySearchFunc(s.rows, x, distance)
	s.rows = slices.Insert(s.rows, i, proto.CloneOf(x))
}

// Result returns the rows of the page, in order, and the counts.
func (s *Selector) Result() ([]*adminv1.IdentityInUse, *adminv1.IdentityCounts) {
	return slices.SortedFunc(slices.Values(s.rows), s.compare), s.counts
}

// Superseded compares the holders of several replicas. A holder belongs to the replica that has its last certificate to
// expire, or on a tie to the first such replica in the list. The result has, for each replica, the holders that belong
// to another one. A replica's counts may be nil.
func Superseded(replicas []*adminv1.IdentityCounts) [][]uint64 {
	type latest struct {
		replica int
		expiry  int64
	}
	total := collect.Sum(replicas, func(c *adminv1.IdentityCounts) int { return len(c.GetHolders()) })
	winners := make(map[uint64]latest, total)
	for r, c := range replicas {
		for i, expiry := range c.GetHolderExpiries()[:min(len(c.GetHolderExpiries()), len(c.GetHolders()))] {
			if w, ok := winners[c.Holders[i]]; !ok || expiry > w.expiry {
				winners[c.Holders[i]] = latest{r, expiry}
			}
		}
	}
	out := make([][]uint64, len(replicas))
	for r, c := range replicas {
		for _, holder := range c.GetHolders() {
			if winners[holder].replica != r {
				out[r] = append(out[r], holder)
			}
		}
	}
	return out
}
