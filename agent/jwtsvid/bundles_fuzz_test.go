package jwtsvid

import (
	"crypto/elliptic"
	"testing"

	"github.com/go-jose/go-jose/v4"
	"github.com/spiffe/go-spiffe/v2/bundle/jwtbundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// A federated domain chooses its key set. Workloads get only its public keys, in a form that their library reads.
func FuzzKeySet(f *testing.F) {
	f.Add(bundleOf("other.test", newJWK("a"), jose.JSONWebKey{Key: ecKey(elliptic.P256()), KeyID: "b", Use: spiffebundle.UseJWT}).Jwks)
	f.Add([]byte(`{"keys":[null,{"kty":"oct","k":"AA","kid":"a","use":"jwt-svid"}]}`))
	domain := must(trust.ParseDomain("other.test"))
	f.Fuzz(func(t *testing.T, jwks []byte) {
		s := &keySets{keys: map[trust.Domain]map[string]jose.JSONWebKey{}, encoded: map[trust.Domain][]byte{}}
		if s.add(&chanceryv1.JWTBundle{TrustDomain: "other.test", Jwks: jwks}) != nil {
			return
		}
		for id, key := range s.keys[domain] {
			if id == "" || !key.IsPublic() {
				t.Errorf("kept the key %q of type %T", id, key.Key)
			}
		}
		if _, err := jwtbundle.Parse(spiffeid.RequireTrustDomainFromString("other.test"), s.encoded[domain]); err != nil {
			t.Error(err)
		}
	})
}
