package preflight

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

// checkTokenKeys checks that the servers can verify a token that the cluster issues today.
func checkTokenKeys(ctx context.Context, t target, out *outcome) error {
	// The sample token is harmless: no service accepts its audience, and its lifetime is the shortest that the API
	// server allows.
	var request struct{ Status struct{ Token string } }
	if err := t.ask(ctx, corePath("serviceaccounts", "default", "default/token"), fields{"spec": fields{
		"audiences": []string{"chancery-preflight"}, "expirationSeconds": 600,
	}}, &request); err != nil {
		return fmt.Errorf("requesting a sample token: %w", err)
	}
	var claims jwt.Claims
	token, err := jwt.ParseSigned(request.Status.Token,
		[]jose.SignatureAlgorithm{jose.RS256, jose.ES256, jose.ES384, jose.ES512})
	if err != nil || token.UnsafeClaimsWithoutVerification(&claims) != nil {
		return errors.New("the cluster's sample token is not a JWT with a supported algorithm")
	}
	if issuer := t.Values.Cluster.Issuer; issuer != "" && issuer != claims.Issuer {
		out.report(Failed, fmt.Sprintf("tokens have the issuer %s, but cluster.issuer is %s", claims.Issuer, issuer),
			"--set cluster.issuer=")
	}
	var set jose.JSONWebKeySet
	if _, err := found(do(ctx, t.client.Get().AbsPath("/openid/v1/jwks").
		SetHeader("Accept", "application/jwk-set+json, application/json"), &set)); err != nil {
		return fmt.Errorf("reading the API server's token keys: %w", err)
	}
	if slices.ContainsFunc(set.Key(token.Headers[0].KeyID), func(key jose.JSONWebKey) bool {
		return token.Claims(key, new(jwt.Claims)) == nil
	}) {
		return out.pass("the API server publishes the key that signs tokens")
	}
	const problem = "the API server does not publish the key that signs tokens"
	if t.Values.Cluster.TokenReview == "never" {
		out.report(Failed, problem+", so no pod would get an identity", "--set cluster.tokenReview=fallback")
	}
	return out.pass(problem + "; the servers will use TokenReviews")
}
