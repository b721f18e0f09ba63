package jwtkeys

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"path"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/hostname"
)

// Config is the group `jwt` of the server's config.
type Config struct {
	// TTL is the lifetime of a token: 2s to 24h. Default 5m. A token cannot be revoked, so keep it short.
	TTL string `json:"ttl,omitempty"`
	// MaxTTL is the longest lifetime that a registration or a ClusterSPIFFEID may choose for its tokens, up to 24h. It
	// has no effect below `ttl`, which is the default.
	MaxTTL string `json:"maxTTL,omitempty"`
	// Audiences gives the tokens for some audiences another lifetime than `ttl`. A token for several audiences gets the
	// shortest of their lifetimes.
	Audiences []AudienceConfig `json:"audiences,omitzero"`
	// KeyLifetime is how long a key signs before its rotation starts. At least the longest token lifetime. Default 24h.
	KeyLifetime string `json:"keyLifetime,omitempty"`
	// KeyType is ES256 (default), ES384 or RS256 (docs/security/keys.md#key-types). Changing it starts a rotation.
	// ES384 waits for state format 15.
	KeyType string `json:"keyType,omitempty"`
	// Issuer is the claim iss of every token: an HTTPS URL, which may have a path. It enables OIDC discovery on
	// `bundleEndpoint` and on `discovery.listen`. By default tokens have no issuer.
	Issuer string `json:"issuer,omitempty"`
	// Discovery configures OIDC discovery. It requires `issuer`.
	Discovery DiscoveryConfig `json:"discovery,omitzero"`
}

// DiscoveryConfig configures OIDC discovery.
type DiscoveryConfig struct {
	// Listen is a plain HTTP address, for an ingress that terminates TLS for `issuer` and passes the path unchanged.
	Listen string `json:"listen,omitempty"`
	// MaxAge is how long verifiers may cache the keys: 1s to 24h. Default 5m. A new key is published for five times as
	// long before it signs.
	MaxAge string `json:"maxAge,omitempty"`
}

const (
	day    = 24 * time.Hour
	minTTL = 2 * time.Second
	// cachePeriods is how many cache lifetimes a new key is published for, because caches stack and fetches fail.
	cachePeriods = 5
)

// Settings is a validated Config. Nil means that JWT-SVIDs are not enabled.
type Settings struct {
	ttl, keyLifetime time.Duration
	maxTTL           time.Duration
	audiences        map[string]time.Duration // the lifetimes that replace ttl
	algorithm        jose.SignatureAlgorithm
	issuer           string
	issuerPath       string // without a trailing slash
	listen           string
	maxAge           time.Duration
}

// Parse validates the group. It returns nil if c is nil.
func Parse(c *Config) (*Settings, error) {
	if c == nil {
		return nil, nil
	}
	s := &Settings{
		algorithm: cmp.Or(jose.SignatureAlgorithm(c.KeyType), jose.ES256), issuer: c.Issuer, listen: c.Discovery.Listen,
	}
	if keyTypes[s.algorithm] == "" {
		return nil, fmt.Errorf("jwt.keyType: %.40q is unknown; use ES256, ES384 or RS256", c.KeyType)
	}
	var err error
	s.ttl, err = seconds("jwt.ttl", cmp.Or(c.TTL, "5m"), minTTL, day)
	if err != nil {
		return nil, err
	}
	s.maxTTL, err = seconds("jwt.maxTTL", cmp.Or(c.MaxTTL, s.ttl.String()), minTTL, day)
	if err != nil {
		return nil, err
	}
	s.audiences, err = parseAudiences(c.Audiences)
	if err != nil {
		return nil, err
	}
	s.keyLifetime, err = seconds("jwt.keyLifetime", cmp.Or(c.KeyLifetime, "24h"), s.LongestTTL(), 3650*day)
	if err != nil {
		return nil, err
	}
	s.maxAge, err = seconds("jwt.discovery.maxAge", cmp.Or(c.Discovery.MaxAge, "5m"), time.Second, day)
	if err != nil {
		return nil, err
	}
	if c.Issuer == "" {
		if c.Discovery != (DiscoveryConfig{}) {
			return nil, errors.New("jwt.discovery requires jwt.issuer, the URL at which verifiers reach it")
		}
		return s, nil
	}
	s.issuerPath, err = parseIssuer(c.Issuer)
	if err != nil {
		return nil, fmt.Errorf("jwt.issuer: %w", err)
	}
	if s.listen != "" {
		err = config.CheckAddress("jwt.discovery.listen", s.listen)
	}
	return s, err
}

// seconds parses a duration, which must be a whole number of seconds between least and most.
func seconds(field, value string, least, most time.Duration) (time.Duration, error) {
	d, err := config.Duration(field, value)
	valid := least <= d && d <= most && d%time.Second == 0
	if err == nil && !valid {
		err = fmt.Errorf("%s: %s must be between %s and %s, in whole seconds",
			field, text.FlagValue(d), text.FlagValue(least), text.FlagValue(most))
	}
	return d, err
}

// parseIssuer checks an issuer identifier (OpenID Connect Discovery 1.0, section 3) and returns its path.
func parseIssuer(issuer string) (string, error) {
	u, err := url.Parse(issuer)
	if err != nil || u.Hostname() == "" || len(issuer) > 1024 || strings.Contains(issuer, " ") {
		return "", errors.New("expected a URL of at most 1024 bytes without spaces, such as https://oidc.example.com")
	}
	p := strings.TrimSuffix(u.Path, "/")
	loopback := hostname.IsLoopback(u.Hostname())
	secure := u.Scheme == "https" || (u.Scheme == "http" && loopback)
	switch {
	case !secure:
		return "", errors.New("the scheme must be https; http is allowed only for a loopback host")
	case u.User != nil || strings.ContainsAny(issuer, "?#"):
		return "", errors.New("the URL must have no user information, query or fragment")
	case p != "" && (p == "/" || path.Clean(p) != p):
		return "", errors.New("the path must have no empty, . or .. segment")
	}
	return p, nil
}

// TokenTTL returns the longest lifetime that a registration may choose.
func (s *Settings) TokenTTL() time.Duration { return max(s.ttl, s.maxTTL) }
