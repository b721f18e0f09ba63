package jwtkeys

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/bundle/endpoint"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// Paths below the issuer URL.
const (
	configurationPath = "/.well-known/openid-configuration"
	keysPath          = "/.well-known/jwks.json"
)

// Discovery serves OIDC discovery. Without a configured issuer, it opens no listener and answers no path.
type Discovery struct {
	settings  *Settings // nil if not enabled
	authority Authority
	logger    *slog.Logger
	listener  net.Listener // nil for none
}

// Listen opens the discovery address, if there is one.
func (d *Discovery) Listen() (err error) {
	if d.settings != nil && d.settings.listen != "" {
		d.listener, err = process.Listen("jwt.discovery.listen", d.settings.listen)
	}
	return err
}

// AddrLine returns the discovery listener's line of the address file.
func (d *Discovery) AddrLine() string {
	if d.listener == nil {
		return ""
	}
	return fmt.Sprintf("jwtDiscovery=%s\n", d.listener.Addr())
}

// Close closes the listener.
func (d *Discovery) Close() {
	if d.listener != nil {
		d.listener.Close()
	}
}

// serve answers on the listener, if there is one, until ctx is canceled.
func (d *Discovery) serve(ctx context.Context) error {
	if d.listener == nil {
		return nil
	}
	return endpoint.ServePlain(ctx, d.listener, d.Wrap(http.NotFoundHandler()), d.logger)
}

// Wrap returns a handler that serves OIDC discovery for the configured issuer, and passes other paths to next.
// It never uses the request's host, so a forged header cannot redirect verifiers.
func (d *Discovery) Wrap(next http.Handler) http.Handler {
	s := d.settings
	if s == nil || s.issuer == "" {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case s.issuerPath + configurationPath:
			d.respond(w, r, s.configuration(), nil)
		case s.issuerPath + keysPath:
			keys, err := d.keys()
			d.respond(w, r, encodeSet(keys), err)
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

// servesFleet reports whether the configured issuer is the fleet's. A cluster with another one serves only its own
// keys, so that no other cluster gains the roles that trust it.
func (d *Discovery) servesFleet(s *document.DomainState) bool {
	if d.settings == nil || d.settings.issuer == "" {
		return false
	}
	return s.Parent == nil || s.Parent.JWTIssuer == d.settings.issuer
}

// keys returns the keys of the configured issuer.
func (d *Discovery) keys() ([]spiffebundle.Key, error) {
	s := currentState(d.authority)
	var others []document.SharedJWTKey
	if d.servesFleet(s) {
		others = s.Hierarchy().FleetJWTKeys()
	}
	keys, err := publicKeys(s, others, "sig")
	if err == nil && len(keys) == 0 { // an empty set must not be cached
		err = errNoKey
	}
	return keys, err
}

// documents returns what discovery serves, for static files.
func (d *Discovery) documents() (*adminv1.JWTDiscovery, error) {
	s := d.settings
	if s == nil || s.issuer == "" {
		return nil, errors.New("this server's config has no jwt.issuer; set it to the URL of the files, or in a " +
			"fleet run the command at the parent")
	}
	keys, err := d.keys()
	return &adminv1.JWTDiscovery{
		Issuer: s.issuer, Configuration: s.configuration(), Jwks: encodeSet(keys), Keys: uint32(len(keys)),
		MaxAge: durationpb.New(s.maxAge),
	}, cmp.Or(d.authority.Err(), err)
}

func (d *Discovery) respond(w http.ResponseWriter, r *http.Request, body []byte, err error) {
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
	w.Header().Set("Cache-Control", fmt.Sprintf("max-age=%d", d.settings.maxAge/time.Second))
	w.Write(body)
}
