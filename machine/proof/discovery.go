package proof

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/url"

	"github.com/chancery-project/chancery/internal/oidc"
	"github.com/chancery-project/chancery/trust/hostname"
)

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
	return newClient(roots).KeySet(ctx, c.Issuer)
}

// newClient returns a client that applies checkURL to each request.
func newClient(roots *x509.CertPool) oidc.Client {
	return oidc.NewClient(roots, func(u *url.URL) error { return checkURL(u.String()) })
}
