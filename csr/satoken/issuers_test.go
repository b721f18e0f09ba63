package satoken

import (
	"context"
	"testing"

	"github.com/go-jose/go-jose/v4"
	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken/tokentest"
)

func TestSeveralIssuers(t *testing.T) {
	cfg := Config{
		Keys:         opener(tokentest.File(t, tokentest.KeySet(t, "p256"))),
		Additional:   []Issuer{{Name: "shared"}, {Name: "own", Keys: opener(tokentest.File(t, tokentest.KeySet(t, "p384")))}},
		OtherIssuers: []string{"shared", "other cluster"},
	}
	offline := newVerifier(t, cfg)
	asked := 0
	cfg.Review = func(context.Context, string) (Answer, error) {
		asked++
		return Answer{}, refuse(csr.ReasonTokenReview, "refused")
	}
	online := newVerifier(t, cfg)
	for _, tc := range []struct{ issuer, key, offline, online string }{
		{tokentest.Issuer, "p256", "", ""},
		{"shared", "p256", "", ""},
		{"own", "p384", "", ""},
		{"own", "p256", csr.ReasonTokenKey, csr.ReasonTokenReview},
		{tokentest.Issuer, "p384", csr.ReasonTokenKey, csr.ReasonTokenReview},
		{"unlisted", "p256", csr.ReasonTokenIssuer, csr.ReasonTokenReview},
		{"other cluster", "p256", csr.ReasonTokenIssuer, csr.ReasonTokenIssuer},
		{"other cluster", "p384", csr.ReasonTokenKey, csr.ReasonTokenIssuer},
		{tokentest.Audience, "p256", csr.ReasonTokenIssuer, csr.ReasonTokenIssuer},
	} {
		t.Run(tc.issuer+"/"+tc.key, func(t *testing.T) {
			alg := map[string]jose.SignatureAlgorithm{"p256": jose.ES256, "p384": jose.ES384}[tc.key]
			token := tokentest.Sign(t, tc.key, tc.key, alg, tokentest.Claims(tokentest.Set("iss", tc.issuer)))
			_, err := verify(t, offline, token)
			tokentest.WantDenial(t, err, codes.Unauthenticated, tc.offline)
			asked = 0
			_, err = verify(t, online, token)
			tokentest.WantDenial(t, err, codes.Unauthenticated, tc.online)
			if (asked > 0) != (tc.online == csr.ReasonTokenReview) {
				t.Errorf("the API server was asked %d times", asked)
			}
		})
	}
	for _, name := range []string{"", tokentest.Issuer, tokentest.Audience} {
		bad := Config{Issuer: tokentest.Issuer, Audiences: []string{tokentest.Audience}, Review: cfg.Review}
		bad.Additional = []Issuer{{Name: name}}
		if _, err := New(bad); err == nil {
			t.Errorf("additional issuer %q was accepted", name)
		}
	}
}
