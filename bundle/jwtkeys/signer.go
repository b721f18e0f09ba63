package jwtkeys

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/clock"
)

// Signer hands out the key that signs tokens. It takes no lock, and never calls the store.
type Signer struct {
	settings  *Settings // nil if not enabled
	authority Authority
	keys      *keyMaker
	active    atomic.Pointer[activeKey]
}

// activeKey is the signing key of one version of the document.
type activeKey struct {
	doc *document.Document
	key *csr.JWTKey
	err error
}

var errNoKey = errors.New("no JWT key is active yet")

// Active returns the key that signs tokens now. It never returns a key that the newest loaded document has retired or
// tainted.
func (g *Signer) Active() (*csr.JWTKey, error) {
	if g.settings == nil {
		return nil, csr.ErrJWTDisabled
	}
	if err := g.authority.Err(); err != nil {
		return nil, err
	}
	doc := g.authority.Document()
	cached := g.active.Load()
	if cached != nil && cached.doc == doc {
		return cached.key, cached.err
	}
	a := &activeKey{doc: doc, err: errNoKey}
	s := stateOf(g.authority, doc)
	if k := s.JWTKeys.In(document.JWTActive); k != nil {
		// The key's TTL decides when it is removed, so a longer one applies only once the document has it.
		a.key = &csr.JWTKey{ID: k.ID, TTL: min(g.settings.LongestTTL(), k.TTL), Issuer: g.issuer(s)}
		a.err = nil
		if cached != nil && cached.key != nil && cached.key.ID == k.ID {
			a.key.Signer = cached.key.Signer
		} else {
			a.key.Signer, a.err = g.keys.open(k)
			if a.err != nil {
				a.key = nil
			}
		}
	}
	g.active.Store(a)
	return a.key, a.err
}

// issuer returns the claim iss: this CA's own, or else its parent's.
func (g *Signer) issuer(s *document.DomainState) string {
	if g.settings.issuer == "" && s.Parent != nil {
		return s.Parent.JWTIssuer
	}
	return g.settings.issuer
}

// Await waits a few seconds for an active key, and returns nil even if there is none. It bridges the moment between a
// start or a taint and the next key's activation.
func (g *Signer) Await(ctx context.Context) error {
	if g.settings == nil {
		return csr.ErrJWTDisabled
	}
	if currentState(g.authority).JWTKeys.In(document.JWTActive) != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, urgentWait+time.Second)
	defer cancel()
	for ctx.Err() == nil {
		adopted := g.authority.NextDocument()
		if currentState(g.authority).JWTKeys.In(document.JWTActive) != nil {
			break
		}
		clock.Await(ctx, adopted)
	}
	return nil
}

// Lifetime returns the lifetime of a token for these audiences. It is the shortest of theirs, so that a caller cannot
// get a longer token for one audience by adding another. chosen is a registration's lifetime, or 0. It replaces the
// default. JWT-SVIDs must be enabled.
func (g *Signer) Lifetime(audiences []string, chosen time.Duration) time.Duration {
	unlisted := min(cmp.Or(chosen, g.settings.ttl), g.settings.TokenTTL())
	shortest := g.settings.LongestTTL()
	for _, a := range audiences {
		shortest = min(shortest, cmp.Or(g.settings.audiences[a], unlisted))
	}
	return shortest
}
