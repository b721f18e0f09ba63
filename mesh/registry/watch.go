package registry

import (
	"maps"
	"net/netip"
	"slices"
	"sync"

	"github.com/chancery-project/chancery/internal/notify"
)

// Watch collects the changes of a Registry for one consumer.
type Watch struct {
	// Wake receives a value when there may be changes, or the registry may have synced.
	Wake <-chan struct{}

	clusters []string
	kinds    []*Kind // nil for all
	signal   chan struct{}
	mu       sync.Mutex // guards changes
	changes  Changes
}

// Changes names what has changed, been added or been removed.
type Changes struct {
	// Objects also has the pods that joined or left a Service.
	Objects map[Key]bool
	// Services are those whose result of Registry.Service may differ.
	Services map[Name]bool
	// Addresses are those whose result of Registry.Holders may differ.
	Addresses map[netip.Addr]bool
}

// Has reports whether an object of one of the kinds has changed.
func (c Changes) Has(kinds ...*Kind) bool {
	for key := range c.Objects {
		if slices.Contains(kinds, key.Kind) {
			return true
		}
	}
	return false
}

// Add adds later changes.
func (c Changes) Add(later Changes) {
	maps.Copy(c.Objects, later.Objects)
	maps.Copy(c.Services, later.Services)
	maps.Copy(c.Addresses, later.Addresses)
}

// Watch starts collecting changes. It does not report earlier ones, so start it before the sources.
func (r *Registry) Watch() *Watch { return r.WatchKinds(nil) }

// WatchKinds is like Watch, but ignores the changes of other kinds, unless kinds is nil.
func (r *Registry) WatchKinds(kinds []*Kind) *Watch {
	signal := make(chan struct{}, 1)
	w := &Watch{Wake: signal, signal: signal, clusters: r.clusters, kinds: kinds}
	w.reset()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.watches[w] = true
	w.wake()
	return w
}

func (w *Watch) reset() { w.changes = Changes{map[Key]bool{}, map[Name]bool{}, map[netip.Addr]bool{}} }

// Take returns the changes since the last call.
func (w *Watch) Take() Changes {
	w.mu.Lock()
	defer w.mu.Unlock()
	defer w.reset()
	return w.changes
}

// Touch reports Services as changed, for a change outside the registry that affects them.
func (w *Watch) Touch(services ...Name) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, name := range services {
		w.changes.Services[name] = true
	}
	w.wake()
}

// add records a change, unless the watch ignores the object's kind or cluster.
func (w *Watch) add(key Key, services []Name, addresses []netip.Addr) {
	if (w.kinds != nil && !slices.Contains(w.kinds, key.Kind)) || !slices.Contains(w.clusters, key.Cluster) {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.changes.Objects[key] = true
	for _, a := range addresses {
		w.changes.Addresses[a] = true
	}
	for _, name := range services {
		w.changes.Services[name] = true
	}
	w.wake()
}

func (w *Watch) wake() { notify.Wake(w.signal) }
