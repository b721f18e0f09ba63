package mtls

import (
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
)

// Authorizer returns an error unless a peer with a verified certificate is authorized. It is called again during a
// connection's lifetime, from any goroutine.
type Authorizer func(peer trust.ID) error

// Anyone authorizes every peer from a trusted domain.
func Anyone() Authorizer { return func(trust.ID) error { return nil } }

// IDs authorizes the given peers.
func IDs(ids ...trust.ID) Authorizer {
	return Allowed(func() []trust.ID { return ids })
}

// Members authorizes all peers from the given trust domains.
func Members(domains ...trust.Domain) Authorizer {
	return func(peer trust.ID) error {
		if !slices.Contains(domains, peer.Domain()) {
			return fmt.Errorf("peer %s is not in an authorized trust domain", peer)
		}
		return nil
	}
}

// Allowed authorizes the peers currently in a list, such as a service's identities from secure naming. An empty list
// authorizes nobody.
func Allowed(list func() []trust.ID) Authorizer {
	return func(peer trust.ID) error {
		if !slices.Contains(list(), peer) {
			return fmt.Errorf("peer %s is not authorized", peer)
		}
		return nil
	}
}

// Equivalent authorizes a peer if another authorizer accepts any alias of its ID, so that rules need not change during
// a trust domain migration.
func Equivalent(a trust.Aliases, to Authorizer) Authorizer {
	return func(peer trust.ID) error {
		err := to(peer)
		for _, id := range a.Equivalent(peer) {
			if err == nil {
				return nil
			}
			if to(id) == nil {
				return nil
			}
		}
		return err
	}
}

// Lookup returns a lookup over the current bundles of an authority (with its migration bundles) and of federated trust
// domains. If both have a trust domain, the authority's bundle wins.
func Lookup(own func() *trust.Bundle, federated func() []*trust.Bundle) func(trust.Domain) *trust.Bundle {
	return func(d trust.Domain) *trust.Bundle {
		if b := own().Of(d); b != nil {
			return b
		}
		return collect.Find(federated(), func(b *trust.Bundle) bool { return b.Domain() == d })
	}
}
