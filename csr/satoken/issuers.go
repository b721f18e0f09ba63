package satoken

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/go-jose/go-jose/v4/json"

	"github.com/chancery-project/chancery/csr"
)

// Issuer is an additional issuer of a cluster's tokens, such as its former one.
type Issuer struct {
	// Name is the exact "iss" of the tokens.
	Name string
	// Keys opens this issuer's own key set. If it is nil, the issuer shares Config.Keys.
	Keys func(context.Context) (io.ReadCloser, error)
}

func (cfg *Config) checkAdditional() error {
	seen := []string{cfg.Issuer}
	for _, i := range cfg.Additional {
		switch {
		case i.Name == "":
			return errors.New("additionalIssuers has an empty entry")
		case slices.Contains(seen, i.Name):
			return fmt.Errorf("additionalIssuers: issuer %.200q is listed twice", i.Name)
		case slices.Contains(cfg.Audiences, i.Name):
			return fmt.Errorf("audiences has the issuer %.200q, which is the API server's own audience: "+
				"every pod's default token would be accepted", i.Name)
		case i.Keys != nil && cfg.Keys == nil:
			return fmt.Errorf("additionalIssuers: issuer %.200q has keys, but the main issuer has none", i.Name)
		}
		seen = append(seen, i.Name)
	}
	return nil
}

// keysFor returns the keys of the issuer that a token claims. The claim is not verified yet, so it only selects among
// this cluster's own key sets.
func (v *Verifier) keysFor(p *parsedToken) *keyring {
	var w wireClaims
	if len(v.ownKeys) > 0 && json.Unmarshal(p.payload, &w) == nil && v.ownKeys[w.Issuer] != nil {
		return v.ownKeys[w.Issuer]
	}
	return v.keys
}

// mayReview reports whether a token of an unlisted issuer may be sent in a TokenReview. Another cluster's token is not
// sent, since it is a bearer credential. Neither is a token whose issuer is also an accepted audience: a pod's default
// token has its issuer as its audience, and would be accepted.
func (v *Verifier) mayReview(issuer string) bool {
	return v.requestReview != nil && !slices.Contains(v.otherIssuers, issuer) && !slices.Contains(v.audiences, issuer)
}

func (v *Verifier) wrongIssuer(issuer string) error {
	if len(v.issuers) == 1 {
		return refuse(csr.ReasonTokenIssuer, "the token's issuer is %.200q; expected %q", issuer, v.issuers[0])
	}
	return refuse(csr.ReasonTokenIssuer, "the token's issuer is %.200q; expected one of %q", issuer, v.issuers)
}
