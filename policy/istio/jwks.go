package istio

import (
	"encoding/json/jsontext"
	"encoding/json/v2"

	jose "github.com/go-jose/go-jose/v4"
)

// keySet validates a key set or a single key, and returns it as a set. Private parts are removed, because agents and
// proxies do not need them.
func keySet(n node, text string) string {
	at := n.place("jwks")
	if len(text) > maxJWKS {
		n.r.fail(at, "has %d bytes; at most %d are allowed", len(text), maxJWKS)
		return ""
	}
	var parsed struct {
		Kty  string           `json:"kty"`
		Keys []jsontext.Value `json:"keys"`
	}
	if err := json.Unmarshal([]byte(text), &parsed); err != nil {
		// The decoder's error might quote a key.
		n.r.fail(at, `is not a JSON Web Key Set; it should be JSON like {"keys": [{"kty": "RSA", ...}]}`)
		return ""
	}
	list := parsed.Keys
	if parsed.Kty != "" { // a single key, not a set
		list = []jsontext.Value{jsontext.Value(text)}
	}
	if list == nil {
		n.r.fail(at, "has no keys; it should be JSON like {\"keys\": [{\"kty\": \"RSA\", ...}]}")
	}
	stripped := false
	for i, raw := range list {
		var k jose.JSONWebKey
		if err := k.UnmarshalJSON(raw); err != nil || !k.Valid() {
			n.r.fail(at, "cannot parse the key at index %d; it should be a complete public key with kty RSA, EC or OKP", i)
			continue
		}
		if k.IsPublic() {
			continue
		}
		n.r.warn(at, "the key at index %d is private or symmetric; only public keys belong here", i)
		if public := k.Public(); public.Valid() {
			if b, err := public.MarshalJSON(); err == nil {
				list[i] = b
				stripped = true
			}
		}
	}
	if parsed.Kty == "" && !stripped {
		return text
	}
	b, err := json.Marshal(map[string][]jsontext.Value{"keys": list})
	if err != nil {
		n.r.fail(at, "cannot be encoded as a JSON Web Key Set")
	}
	return string(b)
}
