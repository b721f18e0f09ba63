package trust

import (
	"crypto/x509"
	"fmt"
	"slices"
)

// WithFollowed returns the bundle with followed roots: those of another CA in the same trust domain, such as a SPIRE
// deployment that is being replaced. They verify workloads to each other, but are in neither Roots nor All, so they
// authenticate no server, admin or renewal. Roots that the bundle has as its own are omitted.
func (b *Bundle) WithFollowed(roots []*x509.Certificate) (*Bundle, error) {
	roots = slices.DeleteFunc(slices.Clone(roots), b.HasRoot)
	next := *b
	next.followed = nil
	next.peers = nil
	if len(roots) == 0 {
		return &next, nil
	}
	if n := len(b.All()) + len(roots); n > MaxCertificates {
		return nil, fmt.Errorf("bundle of %s has %d roots including the followed ones; at most %d are allowed",
			b.domain, n, MaxCertificates)
	}
	peers, err := NewBundle(b.domain, b.generation, slices.Concat(b.roots, roots))
	if err != nil {
		return nil, err
	}
	next.followed = slices.DeleteFunc(slices.Clone(peers.roots), b.HasRoot)
	next.peers = peers
	return &next, nil
}

// Followed returns the followed roots in the order of their DER bytes. Callers must not change them.
func (b *Bundle) Followed() []*x509.Certificate { return slices.Clip(b.followed) }

// ForPeers returns the bundle with which workloads verify each other. Its Roots include the followed ones.
func (b *Bundle) ForPeers() *Bundle {
	if b == nil || b.peers == nil {
		return b
	}
	next := *b.peers
	next.generation = b.generation
	next.crls = b.crls
	next.fileCRLs = b.fileCRLs
	next.migrationBundles = b.migrationBundles
	return &next
}
