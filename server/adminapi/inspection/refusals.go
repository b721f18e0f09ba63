package inspection

import (
	"container/list"
	"context"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/admin/paging"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// Limits of the refusal table. Unauthenticated callers have rows of their own, so they cannot push out the others.
const (
	maxAuthenticated = 2000
	maxAnonymous     = 500
	maxPerCaller     = 128 // a node agent has one row for each refused pod
	maxDetail        = 500
)

// source is a caller: an identity on a node, or else an address.
type source struct{ id, cluster, node, host string }

// refusalKey identifies a row: refusals of one caller, for one reason, requested ID and pod.
type refusalKey struct {
	source
	reason, requested, pod string
}

// refusal is one row. detail and remote are those of the latest refusal.
type refusal struct {
	refusalKey
	detail, remote string
	count          uint64
	first, last    time.Time
}

// recentRefusals holds a limited number of rows, and evicts the one that was refused least recently.
type recentRefusals struct {
	rows     map[refusalKey]*list.Element
	order    list.List // of *refusal, the most recent first
	bySource map[source]int
}

// Refusals is the table of recent refusals. Its zero value is empty, and it is safe for concurrent use.
type Refusals struct {
	mu                       sync.Mutex
	authenticated, anonymous recentRefusals
}

// add counts a refusal. limit is the most rows to keep.
func (r *recentRefusals) add(key refusalKey, detail, remote string, limit int) {
	if r.rows == nil {
		r.rows = map[refusalKey]*list.Element{}
		r.bySource = map[source]int{}
	}
	if r.rows[key] == nil && r.bySource[key.source] >= maxPerCaller { // its further requests share a row per reason
		key.requested = ""
		key.pod = ""
	}
	now := time.Now()
	e := r.rows[key]
	if e == nil {
		if len(r.rows) >= limit {
			oldest := r.order.Remove(r.order.Back()).(*refusal)
			delete(r.rows, oldest.refusalKey)
			collect.AddCount(r.bySource, oldest.source, -1)
		}
		e = r.order.PushFront(&refusal{refusalKey: key, first: now})
		r.rows[key] = e
		r.bySource[key.source]++
	}
	r.order.MoveToFront(e)
	row := e.Value.(*refusal)
	row.detail = detail
	row.remote = remote
	row.last = now
	row.count++
}

func (t *Refusals) add(key refusalKey, detail, remote string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if key.id == "" {
		t.anonymous.add(key, detail, remote, maxAnonymous)
	} else {
		t.authenticated.add(key, detail, remote, maxAuthenticated)
	}
}

// list returns the rows that match, the most recent first.
func (t *Refusals) list(match func(*refusal) bool) []*adminv1.RecentRefusal {
	var rows []refusal
	t.mu.Lock()
	for _, r := range []*recentRefusals{&t.authenticated, &t.anonymous} {
		for e := r.order.Front(); e != nil; e = e.Next() {
			rows = append(rows, *e.Value.(*refusal))
		}
	}
	t.mu.Unlock()
	slices.SortStableFunc(rows, func(a, b refusal) int { return b.last.Compare(a.last) })
	var out []*adminv1.RecentRefusal
	for _, r := range rows {
		if match(&r) {
			out = append(out, &adminv1.RecentRefusal{
				Reason: r.reason, Detail: r.detail, Caller: r.id, Requested: r.requested, Pod: r.pod, Remote: r.remote,
				Count: r.count, First: timestamppb.New(r.first), Last: timestamppb.New(r.last),
			})
		}
	}
	return out
}

// Last returns the most recent refusal for the pod NAMESPACE/NAME, or nil.
func (t *Refusals) Last(cluster, pod string) *adminv1.RecentRefusal {
	all := t.list(func(r *refusal) bool { return r.cluster == cluster && r.pod == pod })
	return append(all, nil)[0]
}

// Refused records a refused request. A denial's detail never quotes a token. The requested name is kept only if it is a
// SPIFFE ID from an authenticated caller, because a misconfigured client could send anything there.
func (s *Service) Refused(r csr.RefusedRequest) {
	key := refusalKey{reason: r.Denial.Reason}
	c := r.Caller
	if c.ID.IsZero() {
		key.host, _, _ = net.SplitHostPort(r.Remote)
	} else {
		key.source = source{id: c.ID.String(), cluster: c.Cluster, node: c.Node}
		if id, err := trust.ParseID(r.Requested); err == nil {
			key.requested = strings.Clone(id.String())
		}
		key.pod = s.podOfRequest(r)
	}
	s.config.Refusals.add(key, strings.Clone(text.Shorten(r.Denial.Detail, maxDetail)), r.Remote)
}

// podOfRequest returns the pod that a request was for, as NAMESPACE/NAME, or "". That is the caller's own pod, or one
// on its node, unless the caller was refused for not being a node agent.
func (s *Service) podOfRequest(r csr.RefusedRequest) string {
	c := r.Caller
	if cluster := s.clusters[c.Cluster]; cluster != nil {
		if p, ok := cluster.PodByHash(r.PodHash); ok && p.Node == c.Node && r.Denial.Reason != csr.ReasonNotNodeAgent {
			return p.Namespace + "/" + p.Name
		}
	}
	if c.PodName != "" && slices.Equal(r.PodHash, csr.PodHash(c.Cluster, c.PodUID)) {
		return c.Namespace + "/" + c.PodName
	}
	return ""
}

// ListRefusals returns the recent refusals.
func (s *Service) ListRefusals(
	_ context.Context, q *adminv1.ListRefusalsRequest,
) (*adminv1.ListRefusalsResponse, error) {
	search, err := paging.NewSearch(q.GetSearch())
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	all := s.config.Refusals.list(func(*refusal) bool { return true })
	all = slices.DeleteFunc(all, func(r *adminv1.RecentRefusal) bool { return !search.MatchesRefusal(r) })
	resp := &adminv1.ListRefusalsResponse{Replica: s.config.Replica, Since: timestamppb.New(s.started), Refusals: all}
	limit := uint64(q.GetLimit())
	n := uint64(len(all))
	if limit > 0 && n > limit {
		resp.Refusals = all[:limit]
		resp.Omitted = n - limit
	}
	return resp, nil
}
