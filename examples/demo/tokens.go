package main

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

// tokenIssuer stands in for a Kubernetes API server. Chancery knows only its public key.
type tokenIssuer struct{ key jose.JSONWebKey }

func newTokenIssuer() *tokenIssuer {
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	return &tokenIssuer{jose.JSONWebKey{Key: key, KeyID: "demo", Algorithm: string(jose.ES256), Use: "sig"}}
}

// keySet is like `kubectl get --raw /openid/v1/jwks`.
func (t *tokenIssuer) keySet() string {
	return string(must(json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{t.key.Public()}})))
}

// sign is like `kubectl create token`.
func (t *tokenIssuer) sign(namespace, account, audience string) string {
	signer := must(jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: t.key}, nil))
	return must(jwt.Signed(signer).Claims(map[string]any{
		"iss": "https://kubernetes.default.svc",
		"sub": "system:serviceaccount:" + namespace + ":" + account,
		"aud": []string{audience},
		"iat": time.Now().Unix(),
		"exp": time.Now().Add(24 * time.Hour).Unix(),
		"kubernetes.io": map[string]any{
			"namespace":      namespace,
			"serviceaccount": map[string]string{"name": account, "uid": "uid-of-" + account},
		},
	}).Serialize())
}
