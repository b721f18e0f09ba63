package proof

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/network"
	"github.com/chancery-project/chancery/internal/oidc"
	"github.com/chancery-project/chancery/trust/hostname"
)

const httpTimeout = 10 * time.Second

// checkURL requires HTTPS, except on loopback.
func checkURL(s string) error {
	u, err := url.Parse(s)
	const example = "a URL such as https://accounts.google.com"
	switch {
	case err != nil: // the error could quote a password
		return errors.New("the address is not " + example)
	case u.User != nil:
		return fmt.Errorf("%s must not contain a user name or password", oidc.Redact(u))
	case u.Host == "":
		return fmt.Errorf("%s is not %s", oidc.Redact(u), example)
	}
	localHTTP := u.Scheme == "http" && hostname.IsLoopback(u.Hostname())
	if u.Scheme != "https" && !localHTTP {
		return fmt.Errorf("%.100s must use https; plain HTTP is allowed only on loopback", u.Scheme+"://"+u.Host)
	}
	return nil
}

// discoverKeys fetches the issuer's key set by OpenID Connect Discovery.
func (c OIDCConfig) discoverKeys(ctx context.Context) (io.ReadCloser, error) {
	var roots *x509.CertPool
	if c.Roots != "" {
		var err error
		if roots, err = readRoots(c.Roots); err != nil {
			return nil, err
		}
	}
	client := httpClient(roots)
	defer client.CloseIdleConnections()
	issuer := checked(client, nil)
	keys, err := issuer.KeysURL(ctx, c.Issuer)
	if err != nil {
		return nil, fmt.Errorf("OIDC discovery: %w", err)
	}
	if strings.HasPrefix(c.Issuer, "https:") && !strings.HasPrefix(keys, "https:") {
		return nil, errors.New("OIDC discovery: jwks_uri does not use https")
	}
	data, err := issuer.Get(ctx, keys)
	if err != nil {
		return nil, fmt.Errorf("fetching the issuer's keys: %w", err)
	}
	return io.NopCloser(bytes.NewReader(data)), nil
}

// httpClient returns a client that honors the proxy variables and follows no redirect to another scheme.
func httpClient(roots *x509.CertPool) *http.Client {
	return &http.Client{
		Timeout:   httpTimeout,
		Transport: network.NewDialer().Transport(&tls.Config{RootCAs: roots}),
		CheckRedirect: func(next *http.Request, via []*http.Request) error {
			if len(via) > 5 || next.URL.Scheme != via[0].URL.Scheme {
				return errors.New("too many redirects, or one to another scheme")
			}
			return checkURL(next.URL.String())
		},
	}
}

// checked returns a client that applies checkURL to each request.
func checked(client *http.Client, header http.Header) oidc.Client {
	return oidc.Client{HTTP: client, Header: header, Check: func(u *url.URL) error { return checkURL(u.String()) }}
}
