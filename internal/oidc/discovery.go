package oidc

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
)

const (
	timeout      = 10 * time.Second
	maxRedirects = 5
)

// NewClient returns a client for occasional requests to an issuer that the config names. It honors the proxy variables,
// and follows no redirect to another scheme. roots is nil for the system's. check, which may be nil, may refuse each
// URL, including those of redirects.
func NewClient(roots *x509.CertPool, check func(*url.URL) error) Client {
	transport := network.NewDialer().Transport(&tls.Config{RootCAs: roots})
	transport.DisableKeepAlives = true
	checkRedirect := func(next *http.Request, via []*http.Request) error {
		if len(via) > maxRedirects || next.URL.Scheme != via[0].URL.Scheme {
			return errors.New("redirected to plain HTTP or from it, or too often")
		}
		if check == nil {
			return nil
		}
		return check(next.URL)
	}
	client := &http.Client{Timeout: timeout, Transport: transport, CheckRedirect: checkRedirect}
	return Client{HTTP: client, Check: check}
}

// KeySet fetches an issuer's key set by discovery. The keys must be served over HTTPS, unless the issuer's own URL is
// plain HTTP.
func (c Client) KeySet(ctx context.Context, issuer string) (io.ReadCloser, error) {
	keys, err := c.KeysURL(ctx, issuer)
	if err == nil && !strings.HasPrefix(issuer, "http://") && !strings.HasPrefix(keys, "https://") {
		err = errors.New("jwks_uri is not an https URL")
	}
	if err != nil {
		return nil, fmt.Errorf("OIDC discovery for %s: %w", issuer, err)
	}
	data, err := c.Get(ctx, keys)
	if err != nil {
		return nil, fmt.Errorf("fetching the issuer's keys: %w", err)
	}
	return io.NopCloser(bytes.NewReader(data)), nil
}
