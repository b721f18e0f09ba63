package hub

import (
	"bytes"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/quota"
)

// Limits on subscriptions to services.
const (
	maxServices         = 2000 // per stream
	maxServiceName      = 320  // bytes
	maxSubscriptions    = 1_000_000
	maxKeySubscriptions = 8 * maxServices // for all streams with one quota key
)

// serviceRegistry implements resourceType for resources that are named after a service, NAMESPACE/NAME. It encodes
// each resource once for all subscribers.
type serviceRegistry struct {
	// requested returns the names that a request subscribes to.
	requested func(*chanceryv1.SyncRequest) []string
	// encode returns a resource as a field of a SyncUpdate, or nil if it cannot be sent. It is called with mu held.
	encode   func(cluster, name string) []byte
	logger   *slog.Logger
	warnings rate.Sometimes

	mu            sync.Mutex // guards the fields below, and those of each service and serviceSubscriber
	synced        bool       // changed was called
	all           map[serviceKey]*service
	clusters      map[string]bool // of the subscribers so far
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

// serviceSubscriber implements subscriber for a serviceRegistry.
type serviceSubscriber struct {
	registry        *serviceRegistry
	agent, quotaKey string
	cluster         string
	wake            func()

	services []*service // sorted by name
	pending  map[*service]struct{}
	closed   bool
}

func newServiceRegistry(
	requested func(*chanceryv1.SyncRequest) []string, encode func(cluster, name string) []byte, logger *slog.Logger,
) *serviceRegistry {
	return &serviceRegistry{
		requested: requested, encode: encode, logger: logger, warnings: rate.Sometimes{Interval: time.Minute},
		all: map[serviceKey]*service{}, clusters: map[string]bool{},
		subscriptions: quota.NewKeyed(maxSubscriptions, maxKeySubscriptions),
	}
}

func (r *serviceRegistry) check(m *chanceryv1.SyncRequest) error {
	names := r.requested(m)
	if n := len(names); n > maxServices {
		return status.Errorf(codes.InvalidArgument, "%d services requested; the limit is %d", n, maxServices)
	}
	for i, name := range names {
		if !isService(name) {
			return status.Errorf(codes.InvalidArgument,
				"invalid service name %.80q; expected NAMESPACE/NAME, of at most %d bytes", name, maxServiceName)
		}
		if i > 0 && name <= names[i-1] {
			return status.Errorf(codes.InvalidArgument, "service %q follows %q; services must be sorted and unique",
				name, names[i-1])
		}
	}
	return nil
}

func isService(name string) bool {
	ns, rest, ok := strings.Cut(name, "/")
	invalid := func(r rune) bool { return r <= ' ' || r >= 0x7f || r == '/' }
	return ok && len(name) <= maxServiceName && ns != "" && rest != "" && !strings.ContainsFunc(ns+rest, invalid)
}

func (r *serviceRegistry) open(s *stream, wake func()) subscriber {
	return &serviceSubscriber{registry: r, agent: s.id, quotaKey: s.quotaKey, cluster: s.origin.Cluster, wake: wake}
}

// changed encodes the named resources again, or all if there are no names, and notifies the subscribers of those that
// differ. Nothing is sent before the first call.
func (r *serviceRegistry) changed(names []string) {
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
func (r *serviceRegistry) refresh(x *service) bool {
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

func (s *serviceSubscriber) subscribe(m *chanceryv1.SyncRequest) {
	r := s.registry
	names := r.requested(m)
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

// Parts implements subscriber.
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

// Close implements subscriber.
func (s *serviceSubscriber) Close() {
	s.registry.mu.Lock()
	defer s.registry.mu.Unlock()
	s.closed = true
	s.release(nil)
}
