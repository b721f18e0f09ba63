package satoken

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rsa"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/json"

	"github.com/chancery-project/chancery/internal/infile"
)

const (
	maxKeySet  = 1 << 20
	maxKeys    = 100
	minRSABits = 2048
)

// key is one public key. It remains the same object across reloads while it is in the set, so that cached tokens can
// refer to it and become invalid with it.
type key struct {
	id      string
	alg     string // if set, the only algorithm that it may verify
	public  crypto.PublicKey
	retired atomic.Bool // it has left the set
}

// supports reports whether the key can verify the algorithm's signatures.
func (k *key) supports(alg jose.SignatureAlgorithm) bool {
	if k.alg != "" && k.alg != string(alg) {
		return false
	}
	p, _ := k.public.(*ecdsa.PublicKey)
	switch alg {
	case jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512:
		_, ok := k.public.(*rsa.PublicKey)
		return ok
	case jose.ES256:
		return p != nil && p.Curve == elliptic.P256()
	case jose.ES384:
		return p != nil && p.Curve == elliptic.P384()
	case jose.ES512:
		return p != nil && p.Curve == elliptic.P521()
	case jose.EdDSA:
		_, ok := k.public.(ed25519.PublicKey)
		return ok
	}
	return false
}

func (k *key) same(o *key) bool {
	p, ok := k.public.(interface{ Equal(crypto.PublicKey) bool })
	return ok && k.id == o.id && k.alg == o.alg && p.Equal(o.public)
}

// keySet is an immutable set of keys.
type keySet []*key

// find returns the key with the given ID that supports the algorithm. Without an ID, exactly one key must support it.
func (s keySet) find(kid string, alg jose.SignatureAlgorithm) *key {
	var found *key
	for _, k := range s {
		switch {
		case !k.supports(alg) || (kid != "" && k.id != kid): // not a candidate
		case kid != "":
			return k
		case found != nil: // the token has no key ID, and several keys fit
			return nil
		default:
			found = k
		}
	}
	return found
}

// parseKeySet parses a JSON Web Key Set. It ignores unsupported keys, as RFC 7517 section 5 recommends, because newer
// API servers publish post-quantum keys; skipped lists them with the reasons. A private or symmetric key makes the
// whole set invalid.
func parseKeySet(data []byte) (set keySet, skipped []string, err error) {
	if len(data) > maxKeySet {
		return nil, nil, fmt.Errorf("the key set is larger than %d bytes", maxKeySet)
	}
	if data, err = infile.UTF8(data); err != nil {
		return nil, nil, fmt.Errorf("not a JSON Web Key Set: %w", err)
	}
	var raw struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.Unmarshal(data, &raw); err != nil {
		return nil, nil, errors.New("not a JSON Web Key Set; expected {\"keys\": [...]}")
	}
	if len(raw.Keys) > maxKeys {
		return nil, nil, fmt.Errorf("the key set has %d keys; at most %d are allowed", len(raw.Keys), maxKeys)
	}
	for i, r := range raw.Keys {
		if hasSecret(r) {
			return nil, nil, fmt.Errorf(
				"key %d is a private or symmetric key; the set must hold only public keys; replace this key, because "+
					"it may have been exposed", i)
		}
		k, err := parseKey(r)
		if err == nil && slices.ContainsFunc(set,
			func(o *key) bool { return o.id == k.id && o.alg == k.alg && shareAlgorithm(o, k) }) {
			err = fmt.Errorf("duplicate key ID %.80q", k.id)
		}
		if err != nil {
			skipped = append(skipped, fmt.Sprintf("key %d: %v", i, err))
			continue
		}
		set = append(set, k)
	}
	if len(set) == 0 {
		return nil, skipped, fmt.Errorf("the key set has no usable key; skipped: %q", skipped)
	}
	return set, skipped, nil
}

// hasSecret reports whether a JWK has a member that only private and symmetric keys have (RFC 7518 section 6, RFC 9964).
func hasSecret(jwk []byte) bool {
	var members map[string]json.RawMessage
	if json.Unmarshal(jwk, &members) != nil {
		return false
	}
	for _, m := range []string{"d", "p", "q", "dp", "dq", "qi", "oth", "k", "priv"} {
		if _, ok := members[m]; ok {
			return true
		}
	}
	return false
}

func parseKey(raw []byte) (*key, error) {
	var kind struct {
		Type string `json:"kty"`
		Use  string `json:"use"`
		Alg  string `json:"alg"`
	}
	if err := json.Unmarshal(raw, &kind); err != nil {
		return nil, errors.New("not a JSON Web Key")
	}
	if !slices.Contains([]string{"RSA", "EC", "OKP"}, kind.Type) {
		return nil, fmt.Errorf("unsupported kty %.40q", kind.Type)
	}
	if kind.Use != "" && kind.Use != "sig" {
		return nil, fmt.Errorf("use is %.40q, not sig", kind.Use)
	}
	if kind.Alg != "" && !slices.Contains(algorithms, jose.SignatureAlgorithm(kind.Alg)) {
		return nil, fmt.Errorf("unsupported alg %.40q", kind.Alg)
	}
	var jwk jose.JSONWebKey
	if err := jwk.UnmarshalJSON(raw); err != nil {
		return nil, err
	}
	k := &key{id: jwk.KeyID, alg: jwk.Algorithm, public: jwk.Key}
	if p, ok := jwk.Key.(*rsa.PublicKey); ok && p.N.BitLen() < minRSABits {
		return nil, fmt.Errorf("key has %d bits; at least %d are required", p.N.BitLen(), minRSABits)
	}
	if !slices.ContainsFunc(algorithms, k.supports) {
		return nil, errors.New("alg does not match the key type")
	}
	return k, nil
}

func shareAlgorithm(a, b *key) bool {
	return slices.ContainsFunc(algorithms, func(alg jose.SignatureAlgorithm) bool {
		return a.supports(alg) && b.supports(alg)
	})
}
