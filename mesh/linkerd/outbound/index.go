package outbound

import (
	"maps"
	"net/netip"
	"slices"
	"sync"

	"github.com/chancery-project/chancery/internal/notify"
)

// Target is a Service that has cluster IPs. It is immutable once it is in an Index.
type Target struct {
	Namespace, Name string
	Addresses       []netip.Addr
	// Protocols has every TCP port of the Service.
	Protocols map[uint16]Protocol
}

func (t *Target) key() string { return t.Namespace + "/" + t.Name }

// Index finds one cluster's Services by address. The zero value has not been filled yet.
type Index struct {
	mu        sync.Mutex // guards the rest
	byName    map[string]*Target
	byAddress map[netip.Addr]*Target // nil until Replace
	changed   notify.Guarded
}

// Replace sets all Services. It must precede Put and Drop.
func (x *Index) Replace(all []*Target) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.byName = map[string]*Target{}
	x.byAddress = map[netip.Addr]*Target{}
	for _, t := range all {
		x.add(t)
	}
	x.changed.Notify()
}

// Put adds or updates a Service.
func (x *Index) Put(t *Target) {
	x.mu.Lock()
	defer x.mu.Unlock()
	old := x.byName[t.key()]
	if old != nil && slices.Equal(old.Addresses, t.Addresses) && maps.Equal(old.Protocols, t.Protocols) {
		return
	}
	x.remove(t.key())
	x.add(t)
	x.changed.Notify()
}

// Drop removes a Service. It wakes no watcher, because a deleted Service keeps its policy; see Service.Watch.
func (x *Index) Drop(t *Target) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.remove(t.key())
}

func (x *Index) add(t *Target) {
	for _, a := range t.Addresses {
		x.byName[t.key()] = t
		x.byAddress[a] = t
	}
}

func (x *Index) remove(key string) {
	if old := x.byName[key]; old != nil {
		delete(x.byName, key)
		for _, a := range old.Addresses {
			if x.byAddress[a] == old { // another Service may already have the address
				delete(x.byAddress, a)
			}
		}
	}
}

// find returns the Service that has an address, or nil, and a channel that is closed when one is added or changed.
// filled is false before Replace.
func (x *Index) find(a netip.Addr) (t *Target, filled bool, changed <-chan struct{}) {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.byAddress[a], x.byAddress != nil, x.changed.Next()
}
