// Package oidc fetches an issuer's discovery document and keys (OpenID Connect Discovery 1.0, section 4), and
// reads the claims of tokens.
//
// It decides nothing about which addresses may be reached: each caller brings its own URL check.
package oidc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"
)

// MaxResponse bounds the body of a response.
const MaxResponse = 1 << 20

// Client makes GET requests. Its errors omit the credentials and the query of a URL.
type Client struct {
	// HTTP sets the timeout, the roots, the addresses that may be dialed and the redirects that are followed.
	HTTP *http.Client
	// Check may refuse the first URL of a request. Optional.
	Check func(*url.URL) error
	// Header is added to each request. Optional.
	Header http.Header
}

// StatusError is the error for a response other than 200 OK.
type StatusError struct {
	URL  *url.URL
	Code int
}

// Error names the URL and the status code.
func (e *StatusError) Error() string {
	return fmt.Sprintf("%s returned HTTP status %d", Redact(e.URL), e.Code)
}

// Redact quotes a URL without the parts that could be secret.
func Redact(u *url.URL) string {
	c := *u
	c.User = nil
	c.RawQuery = ""
	c.Fragment = ""
	return fmt.Sprintf("%.200q", c.String())
}

// KeysURL returns the jwks_uri of the issuer's discovery document, which must name exactly that issuer.
func (c Client) KeysURL(ctx context.Context, issuer string) (string, error) {
	body, err := c.Get(ctx, strings.TrimSuffix(issuer, "/")+"/.well-known/openid-configuration")
	if err != nil {
		return "", err
	}
	var document struct {
		Issuer string `json:"issuer"`
		Keys   string `json:"jwks_uri"`
	}
	switch err := json.Unmarshal(body, &document); {
	case err != nil:
		return "", errors.New(
			"the response is not a discovery document: it is not JSON, or its issuer or jwks_uri is not a string")
	case document.Issuer != issuer:
		return "", fmt.Errorf("the document is for issuer %.200q, not %.200q", document.Issuer, issuer)
	case document.Keys == "":
		return "", errors.New("the document has no jwks_uri")
	}
	return document.Keys, nil
}

// Get returns the body of a successful response.
func (c Client) Get(ctx context.Context, address string) ([]byte, error) {
	u, err := url.Parse(address)
	if err != nil {
		return nil, errors.New("invalid URI") // the error could quote a password
	}
	if c.Check != nil {
		if err := c.Check(u); err != nil {
			return nil, err
		}
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	maps.Copy(req.Header, c.Header)
	resp, err := c.HTTP.Do(req)
	if err != nil {
		if e, ok := errors.AsType[*url.Error](err); ok {
			if failed, parseErr := url.Parse(e.URL); parseErr == nil { // it may be that of a redirect
				u = failed
			}
			err = fmt.Errorf("%s: %w", Redact(u), e.Err)
		}
		return nil, err
	}
	defer resp.Body.Close()
	if u = resp.Request.URL; resp.StatusCode != http.StatusOK {
		return nil, &StatusError{u, resp.StatusCode}
	}
	data, err := io.ReadAll(io.LimitReader(resp.Body, MaxResponse+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("reading the response from %s: %w", Redact(u), err)
	case len(data) > MaxResponse:
		return nil, fmt.Errorf("%s sent more than %d bytes", Redact(u), MaxResponse)
	}
	return data, nil
}
