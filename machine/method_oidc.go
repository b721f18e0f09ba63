package machine

import (
	"context"
	"log/slog"

	"github.com/chancery-project/chancery/machine/proof"
)

// oidcKind enrolls by the ID token of an OpenID Connect issuer.
var oidcKind = kind{"oidc", func(c *MethodConfig) (verifierConfig, bool) { return oidcConfig{c.OIDC}, c.OIDC != nil }}

type oidcConfig struct{ config *proof.OIDCConfig }

func (c oidcConfig) paths() []*string { return c.config.Paths() }

func (c oidcConfig) open(logger *slog.Logger) (verifier, error) {
	p, err := proof.NewOIDC(*c.config, logger)
	return oidcVerifier{p, c.config.Name != ""}, err
}

type oidcVerifier struct {
	*proof.OIDC
	named bool // it has a name template
}

func (v oidcVerifier) rules() rules { return rules{sharesSubjects: v.named, enrollsJobs: true} }

func (v oidcVerifier) verify(ctx context.Context, a attempt) (verdict, error) {
	got, err := v.Verify(ctx, string(a.request.GetCredential()), a.now)
	return verdict{Result: got}, err
}
