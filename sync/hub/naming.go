package hub

import (
	"bytes"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/trust"
)

// Limits on subscriptions to services.
const (
	maxServices         = 2000 // per stream
	maxIdentities       = 1000 // per service
	maxSubscriptions    = 1_000_000
	maxKeySubscriptions = 8 * maxServices // for all streams with one quota key
)

// Naming is the resource type for secure naming: the identities that may serve each service. It encodes each service
// once for all subscribers. It is safe for concurrent use.
type Naming struct {
	source   func(cluster, service string) ([]string, trust.NamingStanding) // Config.Naming; called with mu held
	logger   *slog.Logger
	warnings rate.Sometimes

	mu            sync.Mutex // guards the fields below, and those of each service and serviceSubscriber
	synced        bool       // Changed was called
	all           map[serviceKey]*service
	clusters      map[string]bool // every cluster that has had a subscriber; Changed looks services up in each
	subscriptions quota.Keyed
}

// serviceKey names a resource as the agents of one cluster get it.
type serviceKey struct{ cluster, name string }

// service is a resource with at least one subscriber.
type service struct {
	serviceKey
	encoded     []byte     // nil if there is nothing to send
	part        mem.Buffer // wraps encoded
	subscribers map[*serviceSubscriber]struct{}
}

// serviceSubscriber holds the services that one stream subscribes to.
type serviceSubscriber struct {
	registry        *Naming
	agent, quotaKey string
	cluster         string
	wake            func()

	services []*service            // sorted by name
	pending  map[*service]struct{} // the services that the agent has yet to be sent
	closed   bool
}

func newNaming(c Config) *Naming {
	return &Naming{
		source: c.Naming, logger: c.Logger, warnings: rate.Sometimes{Interval: time.Minute},
		all: map[serviceKey]*service{}, clusters: map[string]bool{},
		subscriptions: quota.NewKeyed(maxSubscriptions, maxKeySubscriptions),
	}
}

// usage returns the number of subscriptions, and their limit.
func (r *Naming) usage() (used, limit int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return int64(r.subscriptions.Used), maxSubscriptions
}

// check requires a sorted list of valid service names without duplicates.
func (r *Naming) check(m *chanceryv1.SyncRequest) error {
	names := m.GetServices()
	if n := len(names); n > maxServices {
		return status.Errorf(codes.InvalidArgument, "%d services requested; the limit is %d", n, maxServices)
	}
	for i, name := range names {
		if !syncwire.ValidService(name) {
			return status.Errorf(codes.InvalidArgument,
				"invalid service name %.80q; expected NAMESPACE/NAME, of at most %d bytes", name, syncwire.MaxServiceName)
		}
		if i > 0 && name <= names[i-1] {
			return status.Errorf(codes.InvalidArgument, "service %q follows %q; services must be sorted and unique",
				name, names[i-1])
		}
	}
	return nil
}

func (r *Naming) open(s *stream, wake func()) Subscriber {
	return &serviceSubscriber{registry: r, agent: s.id, quotaKey: s.quotaKey, cluster: s.origin.Cluster, wake: wake}
}

// Changed reports that Config.Naming may return new results for the given services, or for all if none is given.
// Agents are sent no naming data before the first call, so make it once the source is synced. The caller must not hold
// a lock that Config.Naming takes.
func (r *Naming) Changed(names ...string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	notify := map[*serviceSubscriber]struct{}{}
	update := func(x *service) {
		if x == nil || !r.refresh(x) {
			return
		}
		for s := range x.subscribers {
			s.markPending(x)
			notify[s] = struct{}{}
		}
	}
	if len(names) == 0 || !r.synced {
		r.synced = true
		for _, x := range r.all {
			update(x)
		}
	}
	for _, name := range names {
		for cluster := range r.clusters {
			update(r.all[serviceKey{cluster, name}])
		}
	}
	for s := range notify {
		s.wake()
	}
}

// refresh encodes a resource again and reports whether there is something new to send. The caller holds mu.
func (r *Naming) refresh(x *service) bool {
	if !r.synced {
		return false
	}
	next := r.encode(x.cluster, x.name)
	if bytes.Equal(next, x.encoded) {
		return false
	}
	x.encoded = next
	x.part = mem.SliceBuffer(next)
	return next != nil
}

// encode returns a SyncUpdate with a service's identities, or nil if they cannot be sent in full. Agents then keep the
// list that they have, because a partial one would reject legitimate servers.
func (r *Naming) encode(cluster, name string) []byte {
	m := &chanceryv1.ServiceIdentities{Service: name, Unknown: true}
	if r.source != nil {
		ids, standing := r.source(cluster, name)
		if standing == trust.NamingUnread {
			return nil
		}
		m.Unknown = standing != trust.NamingKnown
		m.SpiffeIds = slices.Compact(slices.Sorted(slices.Values(ids)))
	}
	data, err := proto.Marshal(&chanceryv1.SyncUpdate{Naming: []*chanceryv1.ServiceIdentities{m}})
	if n := len(m.GetSpiffeIds()); n > maxIdentities {
		err = fmt.Errorf("%d identities; the limit is %d", n, maxIdentities)
	}
	if err != nil {
		r.warnings.Do(func() {
			r.logger.Warn("cannot send a service's identities to agents", "service", name, "reason", err.Error())
		})
		return nil
	}
	return data
}

// Subscribe replaces the stream's services with those of the request, and queues the newly added ones for sending.
// Services beyond the stream's quota are ignored.
func (s *serviceSubscriber) Subscribe(m *chanceryv1.SyncRequest) {
	r := s.registry
	names := m.GetServices()
	r.mu.Lock()
	defer r.mu.Unlock()
	if s.closed || slices.EqualFunc(s.services, names, func(x *service, name string) bool { return x.name == name }) {
		return
	}
	if room := r.subscriptions.Available(s.quotaKey) + len(s.services); len(names) > room {
		r.warnings.Do(func() {
			r.logger.Warn("too many service subscriptions; ignoring the excess",
				"agent", s.agent, "asked", len(names), "room", room)
		})
		names = names[:room]
	}
	next := make([]*service, 0, len(names))
	keep := make(map[*service]bool, len(names))
	for _, name := range names {
		x := r.all[serviceKey{s.cluster, name}]
		if x == nil {
			// The clone lets the request be garbage collected.
			key := serviceKey{s.cluster, strings.Clone(name)}
			x = &service{serviceKey: key, subscribers: map[*serviceSubscriber]struct{}{}}
			r.refresh(x)
			r.all[key] = x
			r.clusters[s.cluster] = true
		}
		if _, subscribed := x.subscribers[s]; !subscribed {
			x.subscribers[s] = struct{}{}
			s.markPending(x)
		}
		next = append(next, x)
		keep[x] = true
	}
	s.release(keep)
	s.services = next
	r.subscriptions.Add(s.quotaKey, len(next))
	if len(s.pending) > 0 {
		s.wake()
	}
}

// markPending queues a resource for the next update. The caller holds the registry's lock.
func (s *serviceSubscriber) markPending(x *service) {
	s.pending = collect.Put(s.pending, x, struct{}{})
}

// release returns the subscriber's quota and unsubscribes it from the services that are not in keep. The caller holds
// the registry's lock.
func (s *serviceSubscriber) release(keep map[*service]bool) {
	for _, x := range s.services {
		if keep[x] {
			continue
		}
		delete(s.pending, x)
		delete(x.subscribers, s)
		if len(x.subscribers) == 0 {
			delete(s.registry.all, x.serviceKey)
		}
	}
	s.registry.subscriptions.Add(s.quotaKey, -len(s.services))
	s.services = nil
}

// Parts returns the pending services that fit in one batch. If more remain, it wakes the stream again.
func (s *serviceSubscriber) Parts() mem.BufferSlice {
	s.registry.mu.Lock()
	defer s.registry.mu.Unlock()
	b := syncwire.Batch{Parts: make(mem.BufferSlice, 0, len(s.pending))}
	for _, x := range s.services {
		if _, pending := s.pending[x]; !pending {
			continue
		}
		if x.encoded != nil && !b.Add(x.part) {
			s.wake()
			return b.Parts
		}
		delete(s.pending, x)
	}
	s.pending = nil
	return b.Parts
}

// PartsForRevoked withholds the services.
func (*serviceSubscriber) PartsForRevoked() mem.BufferSlice { return nil }

// Close unsubscribes from all services and returns the stream's quota.
func (s *serviceSubscriber) Close() {
	s.registry.mu.Lock()
	defer s.registry.mu.Unlock()
	s.closed = true
	s.release(nil)
}
