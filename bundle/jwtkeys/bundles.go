package jwtkeys

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// ownKeys returns this CA's published keys.
func ownKeys(s *document.DomainState) (all []document.SharedJWTKey, _ error) {
	for _, k := range s.JWTKeys.Published() {
		jwk, err := publicJWK(&k)
		if err != nil {
			return nil, err
		}
		data, err := jwk.MarshalJSON()
		if err != nil {
			return nil, fmt.Errorf("JWT key %s: %w", k.ID, err)
		}
		all = append(all, document.SharedJWTKey{ID: k.ID, JWK: data, Added: k.Created})
	}
	return all, nil
}

// publicKeys returns this CA's published keys and then others, with the given use. It inserts the use into each key's
// JSON as text, and parses none of the others, because every CA of a fleet does this for each version of its document.
func publicKeys(s *document.DomainState, others []document.SharedJWTKey, use string) ([]spiffebundle.Key, error) {
	own, err := ownKeys(s)
	if err != nil {
		return nil, err
	}
	var all []spiffebundle.Key
	start := []byte(`{"use":"` + use + `",`)
	for _, k := range slices.Concat(own, others) {
		if bytes.HasPrefix(k.JWK, []byte(`{"`)) {
			all = append(all, spiffebundle.Key{Use: use, ID: k.ID, JWK: slices.Concat(start, k.JWK[1:])})
		}
	}
	return all, nil
}

// encodeSet returns keys as a JWKS, or nil if there are none.
func encodeSet(keys []spiffebundle.Key) []byte {
	if len(keys) == 0 {
		return nil
	}
	set := []byte(`{"keys":[`)
	for _, k := range keys {
		set = append(append(set, k.JWK...), ',')
	}
	return append(set[:len(set)-1], "]}"...)
}

// SPIFFEBundles returns the bundle of each of a CA's trust domains, the current one first. All share the JWT keys of
// the fleet, except former trust domains, which have no roots either.
func SPIFFEBundles(doc *document.Document, td trust.Domain, hint time.Duration) ([]*spiffebundle.Bundle, error) {
	own, err := doc.Bundle(td)
	if err != nil {
		return nil, err
	}
	state := doc.Of(td)
	keys, err := publicKeys(state, state.Hierarchy().FleetJWTKeys(), spiffebundle.UseJWT)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(keys, func(a, b spiffebundle.Key) int { return strings.Compare(a.ID, b.ID) })
	var all []*spiffebundle.Bundle
	for _, roots := range append([]*trust.Bundle{own}, own.MigrationBundles()...) {
		b := spiffebundle.FromTrust(roots, hint)
		b.Sequence = state.Sequence()
		if len(b.Roots) > 0 {
			b.Keys = keys
		}
		all = append(all, b)
	}
	return all, nil
}

// keySet returns a bundle's JWT keys as a JWKS, or nil if it has none. It omits invalid keys, so that one bad federated
// key cannot make agents reject an update.
func keySet(b *spiffebundle.Bundle) (jwks []byte, omitted []string) {
	var keys []spiffebundle.Key
	for _, k := range b.Keys {
		if k.Use != spiffebundle.UseJWT {
			continue
		}
		if jwk := new(jose.JSONWebKey); jwk.UnmarshalJSON(k.JWK) != nil || !jwk.Valid() || !jwk.IsPublic() {
			omitted = append(omitted, k.ID)
			continue
		}
		keys = append(keys, k)
	}
	return encodeSet(keys), omitted
}
