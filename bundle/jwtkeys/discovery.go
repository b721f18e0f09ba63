package jwtkeys

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// Paths below the issuer URL.
const (
	configurationPath = "/.well-known/openid-configuration"
	keysPath          = "/.well-known/jwks.json"
)

// Listen opens the discovery address, if there is one.
func (c *Controller) Listen() (err error) {
	if c.settings != nil && c.settings.listen != "" {
		c.listener, err = process.Listen("jwt.discovery.listen", c.settings.listen)
	}
	return err
}

// AddrLine returns the discovery listener's line of the address file.
func (c *Controller) AddrLine() string {
	if c.listener == nil {
		return ""
	}
	return fmt.Sprintf("jwtDiscovery=%s\n", c.listener.Addr())
}

// Close closes the listener. It works on a nil Controller.
func (c *Controller) Close() {
	if c != nil && c.listener != nil {
		c.listener.Close()
	}
}

// WithDiscovery returns a handler that serves OIDC discovery for the configured issuer, and passes other paths to next.
// It never uses the request's host, so a forged header cannot redirect verifiers.
func (c *Controller) WithDiscovery(next http.Handler) http.Handler {
	s := c.settings
	if s == nil || s.issuer == "" {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case s.issuerPath + configurationPath:
			c.respond(w, r, s.configuration(), nil)
		case s.issuerPath + keysPath:
			keys, err := c.discovered()
			c.respond(w, r, encodeSet(keys), err)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// configuration returns the issuer's metadata.
func (s *Settings) configuration() []byte {
	data, _ := json.Marshal(map[string]any{ // it has only strings
		"issuer":                   s.issuer,
		"jwks_uri":                 strings.TrimSuffix(s.issuer, "/") + keysPath,
		"response_types_supported": []string{"id_token"},
		"subject_types_supported":  []string{"public"},
		// All, because verifiers read this once and the key type can change.
		"id_token_signing_alg_values_supported": slices.Sorted(maps.Keys(keyTypes)),
		"claims_supported":                      []string{"iss", "sub", "aud", "exp", "iat", "jti"},
	})
	return data
}

// discoversFleet reports whether the configured issuer is the fleet's. A cluster with another one serves only its own
// keys, so that no other cluster gains the roles that trust it.
func (c *Controller) discoversFleet(s *document.DomainState) bool {
	if c.settings == nil || c.settings.issuer == "" {
		return false
	}
	return s.Parent == nil || s.Parent.JWTIssuer == c.settings.issuer
}

// discovered returns the keys of the configured issuer.
func (c *Controller) discovered() ([]spiffebundle.Key, error) {
	s := c.state()
	var others []document.SharedJWTKey
	if c.discoversFleet(s) {
		others = s.Hierarchy().FleetJWTKeys()
	}
	keys, err := publicKeys(s, others, "sig")
	if err == nil && len(keys) == 0 { // an empty set must not be cached
		err = errNoKey
	}
	return keys, err
}

// documents returns what discovery serves, for static files.
func (c *Controller) documents() (*adminv1.JWTDiscovery, error) {
	s := c.settings
	if s == nil || s.issuer == "" {
		return nil, errors.New("this server's config has no jwt.issuer; set it to the URL of the files, or in a " +
			"fleet run the command at the parent")
	}
	keys, err := c.discovered()
	return &adminv1.JWTDiscovery{
		Issuer: s.issuer, Configuration: s.configuration(), Jwks: encodeSet(keys), Keys: uint32(len(keys)),
		MaxAge: durationpb.New(s.maxAge),
	}, cmp.Or(c.env.Authority.Err(), err)
}

func (c *Controller) respond(w http.ResponseWriter, r *http.Request, body []byte, err error) {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		w.Header().Set("Allow", "GET, HEAD")
		http.Error(w, "method not allowed", http.StatusMethodNotAllowed)
		return
	}
	if err != nil { // the client is unauthenticated; the status has the cause
		http.Error(w, "keys are temporarily unavailable", http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", fmt.Sprintf("max-age=%d", c.settings.maxAge/time.Second))
	w.Write(body)
}
