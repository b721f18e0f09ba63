package global

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/mesh"
)

// Source holds the accepted exports of one cluster. It is safe for concurrent use.
type Source struct {
	Cluster
	// Accepted is for reading only.
	Accepted notify.Table[*Export]

	rivals  []Cluster // the clusters whose ranges overlap this one's
	changed func(*Source, []string)
	current chan struct{}
	once    sync.Once // closes current

	mu         sync.Mutex // guards the rest, and the changes of Accepted
	namespaces quota.Quota[string]
	total      int               // the cost of all accepted exports
	waiting    Exports           // an own cluster's exports that wait for room in a quota
	ignored    map[string]string // by Service: what is left out, and why
	lost       error             // why the cluster cannot be followed, or nil
	lostAt     time.Time
}

// Owns reports whether an address is in the cluster's ranges, and in no other cluster's.
func (s *Source) Owns(ip netip.Addr) bool {
	return s.Contains(ip) && !slices.ContainsFunc(s.rivals, func(c Cluster) bool { return c.Contains(ip) })
}

// Update applies a change whose exports have passed Check. If it is full, it replaces all exports. Update leaves out
// the endpoints at addresses that the cluster does not own, and the exports that exceed a quota.
//
// An own cluster's exports get in as soon as there is room. A peer applies the same quotas before it sends anything, so
// its excess is an error, and is not kept.
func (s *Source) Update(change Exports, full bool) (excess error) {
	s.mu.Lock()
	next := Exports{}
	if full {
		s.waiting = nil
		s.ignored = nil
		for service := range s.All() {
			next[service] = nil
		}
	}
	maps.Copy(next, s.waiting)
	maps.Copy(next, change)
	put, removed, excess := s.admit(next)
	s.Accepted.Apply(put, removed)
	s.mu.Unlock()
	if services := slices.AppendSeq(removed, maps.Keys(put)); len(services) > 0 {
		s.changed(s, services)
	}
	return excess
}

// admit charges the quotas, and returns the difference from the accepted exports. The caller holds mu.
func (s *Source) admit(next Exports) (put Exports, removed []string, excess error) {
	var known, added []string // so that a new export does not displace a changed one
	for _, service := range slices.Sorted(maps.Keys(next)) {
		if before, ok := s.Accepted.Get(service); ok {
			s.namespaces.Release(mesh.NamespaceOf(service), quota.Cost{Count: Cost(before)})
			s.total -= Cost(before)
			known = append(known, service)
		} else {
			added = append(added, service)
		}
	}
	put = Exports{}
	s.waiting = Exports{}
	for _, service := range slices.Concat(known, added) {
		x, why := s.withOwnedAddresses(next[service])
		if err := s.charge(service, x); err != nil && s.Own() {
			x = nil
			why = err.Error()
			s.waiting[service] = next[service]
		} else if err != nil {
			x = nil
			why = ""
			excess = cmp.Or(excess, fmt.Errorf("%s: %w", service, err))
		}
		delete(s.ignored, service)
		if why != "" {
			s.ignored = collect.Put(s.ignored, service, why)
		}
		switch before, had := s.Accepted.Get(service); {
		case x == nil && had:
			removed = append(removed, service)
		case x == nil:
		case !had || !slices.Equal(x.Accounts, before.Accounts) || !slices.Equal(x.Endpoints, before.Endpoints):
			put[service] = x
		}
	}
	return put, removed, excess
}

// withOwnedAddresses returns an export with only the endpoints at addresses that the cluster owns. why describes the
// first endpoint outside the cluster's ranges. x may be nil.
func (s *Source) withOwnedAddresses(x *Export) (_ *Export, why string) {
	if x == nil {
		return nil, ""
	}
	out := &Export{Accounts: x.Accounts, Endpoints: make([]Endpoint, 0, len(x.Endpoints))}
	for _, e := range x.Endpoints {
		if ip := e.Target.Addr(); s.Owns(ip) {
			out.Endpoints = append(out.Endpoints, e)
		} else if why == "" && !s.Contains(ip) {
			why = fmt.Sprintf("its endpoint %s is outside the cluster's podRanges", ip)
		}
	}
	return out, why
}

// charge takes the cost of an export, which may be nil, from the quotas if it fits into both.
func (s *Source) charge(service string, x *Export) error {
	switch {
	case x == nil:
	case s.total+Cost(x) > ClusterQuota:
		return ErrClusterQuota
	case !s.namespaces.Take(mesh.NamespaceOf(service), quota.Cost{Count: Cost(x)}):
		return errNamespaceQuota
	default:
		s.total += Cost(x)
	}
	return nil
}

const overQuota = "the %s exceeds its quota of %d exported Services, service accounts and endpoints"

var (
	// ErrClusterQuota means that a cluster's exports exceed ClusterQuota.
	ErrClusterQuota   = fmt.Errorf(overQuota, "cluster", ClusterQuota)
	errNamespaceQuota = fmt.Errorf(overQuota, "namespace", NamespaceQuota)
)

// All returns the accepted exports.
func (s *Source) All() Exports {
	all, _ := s.Accepted.Since(0)
	return all.Put
}

// Ignored describes the exports that are not accepted in full, sorted.
func (s *Source) Ignored() (all []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for service, why := range s.ignored {
		all = append(all, fmt.Sprintf("Service %s of cluster %s: %s", service, s.Name, why))
	}
	slices.Sort(all)
	return all
}

// Current returns a channel that is closed once the exports are more than a saved copy.
func (s *Source) Current() <-chan struct{} { return s.current }

// SetCurrent records that the exports come from the cluster itself, which closes the channel of Current.
func (s *Source) SetCurrent() { s.once.Do(func() { close(s.current) }) }

// SetLost records why a peer's changes do not arrive, or with nil that they do. It reports whether the peer has just
// been lost or has just come back.
func (s *Source) SetLost(why error) (news bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	news = (why == nil) != (s.lost == nil)
	if news {
		s.lostAt = time.Now()
	}
	s.lost = why
	return news
}

// Lost returns the error of SetLost, if there has been one for at least minAge.
func (s *Source) Lost(minAge time.Duration) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.lostAt) < minAge {
		return nil
	}
	return s.lost
}
