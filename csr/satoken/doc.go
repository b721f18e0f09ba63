// Package satoken verifies Kubernetes service-account tokens. A [Verifier] holds one issuer's key set and returns the
// caller that a token identifies.
//
//	tokens, err := New(Config{
//		Issuer:    "https://kubernetes.default.svc",
//		Audiences: []string{"istio-ca"},
//		Keys:      func(context.Context) (io.ReadCloser, error) { return os.Open("jwks.json") },
//		Poll:      2 * time.Second,
//	})
//	go tokens.Run(ctx)
//	caller, err := tokens.Verify(ctx, token, time.Now())
//
// A token is a compact JWS of at most 16 KiB. Its key ID selects the key among the issuer's keys. The issuer and one
// configured audience must match exactly. Expiry is required and has no leeway; "nbf" and "iat" may be 30 s ahead of
// the local clock. A verified signature is cached for at most 60 s, and only while its key is in the set. Times and
// audience are checked on every call.
//
// The package rejects symmetric algorithms and "none", legacy tokens that never expire, private keys in a key set, and
// keys embedded in a token. It does not check a token's pod and needs no API server client: fetching keys and
// requesting a TokenReview are functions in its Config. Anyone who controls their results can impersonate any caller
// of that issuer.
package satoken
