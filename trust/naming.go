package trust

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/chancery-project/chancery/internal/text"
)

// NamingStanding is the state of a service in the secure naming index.
type NamingStanding int

const (
	// NamingUnread means that the index has not synced, so nothing is known about any service.
	NamingUnread NamingStanding = iota
	// NamingUnknown means that the service does not exist.
	NamingUnknown
	// NamingKnown means that the list is authoritative. An empty list authorizes nobody.
	NamingKnown
)

// Naming is the secure naming index: which identities may serve each service. It is safe for concurrent use, and
// package trust/naming keeps it up to date. Services are named "NAMESPACE/NAME".
type Naming struct {
	mu       sync.RWMutex // guards the rest; the lists themselves never change
	read     bool         // Update has been called, so the index is synced
	services map[string][]ID
}

// NewNaming returns an index that has not synced yet.
func NewNaming() *Naming { return &Naming{services: map[string][]ID{}} }

// Allowed returns the sorted identities that may serve a service, or none if it is unknown. Callers must not modify the
// list.
func (n *Naming) Allowed(service string) []ID {
	ids, _ := n.Lookup(service)
	return ids
}

// Lookup is like Allowed, but also returns the service's state, which explains an empty list.
func (n *Naming) Lookup(service string) ([]ID, NamingStanding) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	if !n.read {
		return nil, NamingUnread
	}
	ids, known := n.services[service]
	if !known {
		return nil, NamingUnknown
	}
	return slices.Clip(ids), NamingKnown
}

// Permits returns an error unless an identity may serve a service. Go clients call it after Verify to check that they
// reached the intended server.
func (n *Naming) Permits(service string, id ID) error {
	ids, standing := n.Lookup(service)
	switch standing {
	case NamingUnread:
		return fmt.Errorf("%s may not serve %.300s: the authorized identities are not known yet", id, service)
	case NamingUnknown:
		return fmt.Errorf("%s may not serve %.300s: service not found", id, service)
	}
	if _, found := slices.BinarySearchFunc(ids, id, CompareIDs); !found {
		return fmt.Errorf("%s may not serve %s: it is not authorized (%s)", id, service,
			text.Phrase(len(ids), "other identity is", "other identities are"))
	}
	return nil
}

// Services returns the services that are known, in order.
func (n *Naming) Services() []string {
	n.mu.RLock()
	defer n.mu.RUnlock()
	if !n.read {
		return nil
	}
	names := make([]string, 0, len(n.services))
	for name := range n.services {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// NamingChange is the new list of a service.
type NamingChange struct {
	Service string
	IDs     []ID // sorted, unique and not modified afterwards
	Gone    bool // the service is not known any more
}

// Update applies changes atomically. The first call marks the index as synced.
func (n *Naming) Update(changes ...NamingChange) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.read = true
	for _, c := range changes {
		if c.Gone {
			delete(n.services, c.Service)
			continue
		}
		n.services[c.Service] = c.IDs
	}
}

// CompareIDs orders IDs as their URIs.
func CompareIDs(a, b ID) int { return strings.Compare(a.uri, b.uri) }
