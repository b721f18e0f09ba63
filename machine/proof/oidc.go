package proof

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"time"

	josejson "github.com/go-jose/go-jose/v4/json"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/text"
)

const (
	keysMaxAge = 5 * time.Minute
	clockSkew  = 30 * time.Second
	// maxTokenLifetime bounds how long a used token must be remembered.
	maxTokenLifetime = 25 * time.Hour
)

// OIDCConfig admits machines by the ID tokens of an OpenID Connect issuer.
type OIDCConfig struct {
	// Issuer is the exact "iss" of the tokens, an HTTPS URL. Required. Its keys are found by discovery.
	Issuer string `json:"issuer"`
	// Audiences lists the accepted values of "aud". Required. Use one that nothing else accepts.
	Audiences []string `json:"audiences"`
	// Claims maps a claim, such as google.compute_engine.project_id, to its accepted values, in which * matches any
	// text. All must match. At least one is required, since public issuers give tokens to anyone.
	Claims map[string]Patterns `json:"claims"`
	// ID is the template for the path of the machine's SPIFFE ID, such as /gce/{email|user}. Default: /machine/ and
	// the machine's name.
	ID string `json:"id,omitempty"`
	// Name is the template for the machine's name, such as {google.compute_engine.instance_id}. Its claim must
	// differ between machines. Default: a generated name.
	Name string `json:"name,omitempty"`
	// Roots is a PEM file that verifies the issuer's HTTPS server. Default: system roots.
	Roots string `json:"roots,omitempty"`
	// KeysFile is a JSON Web Key Set to use instead of discovery, for an issuer that the server cannot reach.
	KeysFile string `json:"keysFile,omitempty"`
}

// Paths returns the fields that name files.
func (c *OIDCConfig) Paths() []*string {
	return []*string{&c.Roots, &c.KeysFile}
}

// OIDC verifies the ID tokens of one issuer. It is safe for concurrent use.
type OIDC struct {
	config     OIDCConfig
	rules      rules
	signatures *satoken.Signatures
}

// NewOIDC validates the configuration. It reads no file and does not contact the issuer. logger may be nil.
func NewOIDC(c OIDCConfig, logger *slog.Logger) (*OIDC, error) {
	switch {
	case c.Issuer == "":
		return nil, errors.New("issuer is missing")
	case len(c.Audiences) == 0 || slices.Contains(c.Audiences, ""):
		return nil, errors.New("audiences is missing or has an empty value")
	case len(c.Claims) == 0:
		return nil, errors.New(`claims is missing, so anyone with a token of the issuer could enroll; ` +
			`if that is intended, write claims: {sub: "*"}`)
	case c.KeysFile != "" && c.Roots != "":
		return nil, errors.New("roots has no effect with keysFile; remove one")
	}
	open := func(context.Context) (io.ReadCloser, error) { return infile.Open(c.KeysFile) }
	if c.KeysFile == "" {
		if err := checkURL(c.Issuer); err != nil {
			return nil, fmt.Errorf("issuer: %w", err)
		}
		open = c.discoverKeys
	}
	rules, err := newRules(c.Claims, c.ID, c.Name)
	if err != nil {
		return nil, err
	}
	logger = cmp.Or(logger, slog.New(slog.DiscardHandler)).With("issuer", c.Issuer)
	return &OIDC{c, rules, satoken.NewSignatures(open, keysMaxAge, logger)}, nil
}

// CheckFiles returns an error if keysFile or roots cannot be used.
func (o *OIDC) CheckFiles() error {
	switch c := o.config; {
	case c.Roots != "":
		_, err := readRoots(c.Roots)
		return err
	case c.KeysFile != "":
		open := func(context.Context) (io.ReadCloser, error) { return infile.Open(c.KeysFile) }
		keys, err := satoken.New(satoken.Config{Issuer: c.Issuer, Audiences: c.Audiences, Keys: open, Poll: keysMaxAge})
		if err == nil {
			err = keys.Load(context.Background())
		}
		if err != nil {
			return fmt.Errorf("keysFile %s: %w", c.KeysFile, err)
		}
	}
	return nil
}

// Verify checks a token. Errors are of type *csr.Denial, and never quote the token.
func (o *OIDC) Verify(ctx context.Context, token string, now time.Time) (Result, error) {
	payload, err := o.signatures.Verify(ctx, token)
	if err != nil {
		return Result{}, err
	}
	var all claims
	decoder := json.NewDecoder(bytes.NewReader(payload))
	decoder.UseNumber()
	var std jwt.Claims
	err = cmp.Or(decoder.Decode(&all), josejson.Unmarshal(payload, &std)) // the latter rejects duplicate claims
	if err != nil || std.Subject == "" || std.Expiry == nil {
		return Result{}, refuse(csr.ReasonTokenMalformed, "the token's claims are invalid, or lack sub or exp")
	}
	if err := o.checkRegistered(std, now); err != nil {
		return Result{}, err
	}
	if slices.Contains(o.rules.claims(), "email") && slices.Contains(all.values("email_verified"), "false") {
		return Result{}, refuse(ReasonClaim, "the issuer has not verified the claim email")
	}
	r, err := o.rules.apply(all)
	if err != nil {
		return Result{}, err
	}
	// The signature is left out: anyone can turn an ECDSA signature into another valid one.
	r.Use = digest([]byte(token[:strings.LastIndexByte(token, '.')]))
	r.Subject = text.Clip(std.Subject, 255)
	r.Expires = std.Expiry.Time()
	r.Credential = "token=" + r.Use
	if std.ID != "" {
		r.Credential = "JTI=" + text.Clip(std.ID, 100)
	}
	return r, nil
}

// checkRegistered checks the claims that RFC 7519 defines.
func (o *OIDC) checkRegistered(c jwt.Claims, now time.Time) error {
	switch expires := c.Expiry.Time(); {
	case c.Issuer != o.config.Issuer:
		return refuse(csr.ReasonTokenIssuer, "the token's issuer is %.100q, not %q", c.Issuer, o.config.Issuer)
	case !slices.ContainsFunc(o.config.Audiences, c.Audience.Contains):
		return refuse(csr.ReasonTokenAudience, "the token's audience is %.100q; expected one of %q",
			strings.Join(c.Audience, ", "), o.config.Audiences)
	case !now.Before(expires):
		return refuse(csr.ReasonTokenExpired, "the token expired at %s", text.Time(expires))
	case c.NotBefore.Time().After(now.Add(clockSkew)) || c.IssuedAt.Time().After(now.Add(clockSkew)):
		return refuse(csr.ReasonTokenExpired, "the token is not valid yet; check the clocks")
	case expires.After(now.Add(maxTokenLifetime)):
		return refuse(ReasonTokenLifetime, "the token is valid until %s; request one for at most a day",
			text.Time(expires))
	}
	return nil
}
