package ca

import (
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/trust/pki"
)

// ForLinkerd returns a copy of p for Linkerd proxies. Its certificates have Request.DNSIdentity as their first SAN, and
// a P-256 key, the only type that the proxy signs with. SelfCheck uses sample as the DNS identity, and rejects an
// issuer whose chain the proxy cannot verify.
func (p *Profile) ForLinkerd(sample string) (*Profile, error) {
	if !slices.Contains(p.keyTypes, P256) {
		return nil, fmt.Errorf("profile %s: keyTypes must include p256, which Linkerd proxies use", p.name)
	}
	next := *p
	next.keyTypes = []KeyType{P256}
	next.dnsIdentity = sample
	return &next, nil
}

// permits returns an ErrName error if the chain's name constraints forbid a DNS name. SelfCheck cannot settle that,
// because a constraint may single out one namespace.
func (i *Issuer) permits(name string, now time.Time) error {
	if !slices.ContainsFunc(i.path, pki.ConstrainsDNS) {
		return nil
	}
	if _, err := pki.Verify(i.path, i.path[len(i.path)-1:], pki.Names{DNS: []string{name}}, now); err != nil {
		return fmt.Errorf("%w: the issuer cannot certify %s: %w", ErrName, name, err)
	}
	return nil
}
