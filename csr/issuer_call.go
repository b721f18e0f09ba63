package csr

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/trust"
)

// IssuerCache caches the state that all calls with one pair of issuers share. The zero value is ready to use.
type IssuerCache struct {
	last          atomic.Pointer[IssuerCall] // for the pair that was used last
	first, second ChainCache
	held, trial   ChainCache // for IssuerCall.held, and for the issuer of trial certificates
}

// IssuerCall selects the issuer for a call. During a migration there are two, one for each trust domain, and a call
// sees both from the same document version. It is shared and immutable.
type IssuerCall struct {
	pair          *authority.Pair
	first, second *Chains // second is nil unless the pair has a second issuer
	// held is a rotation's previous issuer while failures hold that rotation, and otherwise nil. It keeps signing for
	// the identities that have not moved to the successor.
	held *Chains
}

// Of begins a call with a pair of issuers, and is meant to run in the callback of evidence.Enter. It counts the call
// for the second and the held issuer, and returns the first issuer's counter, which evidence.Enter increments. Each
// call needs a matching Leave.
func (c *IssuerCache) Of(p *authority.Pair, l *evidence.Ledger) (*IssuerCall, *evidence.Calls) {
	r := c.last.Load()
	if r == nil || r.pair != p {
		r = &IssuerCall{pair: p, first: c.first.Of(p.First.Issuer, l)}
		if i := p.Second.Issuer; i != nil {
			r.second = c.second.Of(i, l)
		}
		if i := p.Held(); i != nil {
			r.held = c.held.Of(i, l)
		}
		c.last.Store(r)
	}
	for _, other := range [...]*Chains{r.second, r.held} {
		if other != nil {
			other.Calls().Enter()
		}
	}
	return r, r.first.Calls()
}

// Leave ends a call.
func (c *IssuerCall) Leave() {
	for _, issuer := range [...]*Chains{c.first, c.second, c.held} {
		if issuer != nil {
			issuer.Leave()
		}
	}
}

// Chains returns the parts of a response that do not depend on the certificate.
func (c *IssuerCall) Chains() *Chains { return c.first }

// For returns the issuer and the identity in the trust domain that the migration plan assigns.
func (c *IssuerCall) For(id trust.ID) (*Chains, trust.ID, error) {
	i, as, err := c.pair.For(id)
	if err != nil {
		return nil, as, err
	}
	return c.of(i), as, nil
}

// As returns the issuer for exactly this identity, never a substitute. If the identity may not be issued, denied says
// why and which one to request.
func (c *IssuerCall) As(id trust.ID) (_ *Chains, denied, err error) {
	if denied := c.pair.Allows(id); denied != nil {
		return nil, denied, nil
	}
	i, err := c.pair.As(id)
	if err != nil {
		return nil, nil, err
	}
	return c.of(i), nil, nil
}

// of returns the Chains of one of the pair's two issuers.
func (c *IssuerCall) of(i *ca.Issuer) *Chains {
	if i == c.pair.Second.Issuer {
		return c.second
	}
	return c.first
}

// ParseID parses an identity, which must be in a current or former trust domain of this CA.
func (c *IssuerCall) ParseID(name string) (trust.ID, error) {
	id, err := trust.ParseID(name)
	if err != nil || c.pair.Has(id.Domain()) {
		return id, err
	}
	return id, fmt.Errorf("%s is not in trust domain %s", id, strings.Join(c.names(), " or "))
}

// names returns the CA's trust domains, for an error message.
func (c *IssuerCall) names() []string {
	b := c.pair.First.Bundle()
	names := []string{b.Domain().String()}
	for _, k := range b.MigrationBundles() {
		names = append(names, k.Domain().String())
	}
	return names
}

// Denotes reports whether a name in a request denotes an identity: the identity itself, or the same path in another of
// the CA's trust domains or in an alias.
func (c *IssuerCall) Denotes(name string, id trust.ID, aliases []trust.Domain) bool {
	if name == id.String() {
		return true
	}
	if !strings.HasSuffix(name, id.Path()) {
		return false
	}
	other, err := trust.ParseID(name)
	if err != nil || other.Path() != id.Path() {
		return false
	}
	return c.pair.Has(other.Domain()) || slices.Contains(aliases, other.Domain())
}
