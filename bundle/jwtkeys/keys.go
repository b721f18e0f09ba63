package jwtkeys

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/clock"
)

// generate returns a new prepared key.
func (c *Controller) generate() (document.JWTKey, error) {
	key, err := ca.GenerateKey(keyTypes[c.nextAlgorithm(c.env.Authority.Document())])
	if err != nil {
		return document.JWTKey{}, fmt.Errorf("generating a JWT key: %w", err)
	}
	k, err := document.NewJWTKey(key, c.env.Authority.Domain(), c.env.Sealer, time.Now())
	k.TTL = c.settings.LongestTTL()
	return k, err
}

// publicJWK returns a key's public half, without a use.
func publicJWK(k *document.JWTKey) (jose.JSONWebKey, error) {
	public, err := x509.ParsePKIXPublicKey(k.Public)
	if err != nil {
		return jose.JSONWebKey{}, fmt.Errorf("JWT key %s: %w", k.ID, err)
	}
	return jose.JSONWebKey{Key: public, KeyID: k.ID, Algorithm: string(algorithmFor(public))}, nil
}

// algorithmOf returns a key's algorithm, or an empty string if the key is invalid.
func algorithmOf(k *document.JWTKey) jose.SignatureAlgorithm {
	jwk, _ := publicJWK(k)
	return jose.SignatureAlgorithm(jwk.Algorithm)
}

// open returns the signer of a key.
func (c *Controller) open(k *document.JWTKey) (jose.Signer, error) {
	private, err := k.Open(c.env.Authority.Domain(), c.env.Sealer)
	if err != nil {
		return nil, err
	}
	return jose.NewSigner(
		jose.SigningKey{Algorithm: algorithmOf(k), Key: jose.JSONWebKey{Key: private, KeyID: k.ID}},
		new(jose.SignerOptions).WithType("JWT"))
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
func (c *Controller) Active() (*csr.JWTKey, error) {
	if c.settings == nil {
		return nil, csr.ErrJWTDisabled
	}
	if err := c.env.Authority.Err(); err != nil {
		return nil, err
	}
	doc := c.env.Authority.Document()
	cached := c.active.Load()
	if cached != nil && cached.doc == doc {
		return cached.key, cached.err
	}
	a := &activeKey{doc: doc, err: errNoKey}
	s := c.stateOf(doc)
	if k := s.JWTKeys.In(document.JWTActive); k != nil {
		// The key's TTL decides when it is removed, so a longer one applies only once the document has it.
		a.key = &csr.JWTKey{ID: k.ID, TTL: min(c.settings.LongestTTL(), k.TTL), Issuer: c.issuer(s)}
		a.err = nil
		if cached != nil && cached.key != nil && cached.key.ID == k.ID {
			a.key.Signer = cached.key.Signer
		} else {
			a.key.Signer, a.err = c.open(k)
			if a.err != nil {
				a.key = nil
			}
		}
	}
	c.active.Store(a)
	return a.key, a.err
}

// Await waits a few seconds for an active key, and returns nil even if there is none. It bridges the moment between a
// start or a taint and the next key's activation.
func (c *Controller) Await(ctx context.Context) error {
	if c.settings == nil {
		return csr.ErrJWTDisabled
	}
	if c.state().JWTKeys.In(document.JWTActive) != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, urgentWait+time.Second)
	defer cancel()
	for ctx.Err() == nil {
		adopted := c.env.Authority.NextDocument()
		if c.state().JWTKeys.In(document.JWTActive) != nil {
			break
		}
		clock.Await(ctx, adopted)
	}
	return nil
}
