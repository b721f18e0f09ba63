package jwtkeys

import (
	"crypto/x509"
	"fmt"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
)

// keyMaker generates the JWT keys that are sealed into the document, and opens them.
type keyMaker struct {
	settings  *Settings // nil if not enabled
	authority Authority
	sealer    *keys.Sealer
}

// generate returns a new prepared key. JWT-SVIDs must be enabled.
func (m *keyMaker) generate() (document.JWTKey, error) {
	key, err := ca.GenerateKey(keyTypes[m.nextAlgorithm(m.authority.Document())])
	if err != nil {
		return document.JWTKey{}, fmt.Errorf("generating a JWT key: %w", err)
	}
	k, err := document.NewJWTKey(key, m.authority.Domain(), m.sealer, time.Now())
	k.TTL = m.settings.LongestTTL()
	return k, err
}

// nextAlgorithm returns the algorithm of the next key. It is the configured one, unless the document's format does not
// allow that yet. Keys then go on rotating with the algorithm that they have.
func (m *keyMaker) nextAlgorithm(doc *document.Document) jose.SignatureAlgorithm {
	if m.settings.algorithm != jose.ES384 || doc.Format >= document.FormatES384 {
		return m.settings.algorithm
	}
	if all := stateOf(m.authority, doc).JWTKeys; len(all) > 0 && algorithmOf(&all[len(all)-1]) == jose.RS256 {
		return jose.RS256
	}
	return jose.ES256
}

// open returns the signer of a key.
func (m *keyMaker) open(k *document.JWTKey) (jose.Signer, error) {
	private, err := k.Open(m.authority.Domain(), m.sealer)
	if err != nil {
		return nil, err
	}
	return jose.NewSigner(
		jose.SigningKey{Algorithm: algorithmOf(k), Key: jose.JSONWebKey{Key: private, KeyID: k.ID}},
		new(jose.SignerOptions).WithType("JWT"))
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
