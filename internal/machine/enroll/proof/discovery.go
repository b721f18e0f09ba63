package proof

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"
)

const (
	maxResponse = 1 << 20
	httpTimeout = 10 * time.Second
)

// checkURL requires HTTPS, except on loopback.
func checkURL(s string) error {
	u, err := url.Parse(s)
	if err != nil || u.Host == "" || u.User != nil {
		return fmt.Errorf("%.100q is not a URL such as https://accounts.google.com", s)
	}
	ip, _ := netip.ParseAddr(u.Hostname())
	if u.Scheme != "https" && (u.Scheme != "http" || !ip.IsLoopback() && u.Hostname() != "localhost") {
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
	data, err := get(ctx, client, strings.TrimSuffix(c.Issuer, "/")+"/.well-known/openid-configuration", nil)
	if err != nil {
		return nil, fmt.Errorf("OIDC discovery: %w", err)
	}
	var doc struct {
		Issuer string `json:"issuer"`
		Keys   string `json:"jwks_uri"`
	}
	if json.Unmarshal(data, &doc) != nil || doc.Keys == "" {
		return nil, errors.New("OIDC discovery: the response is not JSON with a jwks_uri")
	}
	if doc.Issuer != c.Issuer {
		return nil, fmt.Errorf("OIDC discovery: the issuer calls itself %.100q, not %q", doc.Issuer, c.Issuer)
	}
	if strings.HasPrefix(c.Issuer, "https:") && !strings.HasPrefix(doc.Keys, "https:") {
		return nil, errors.New("OIDC discovery: jwks_uri does not use https")
	}
	if data, err = get(ctx, client, doc.Keys, nil); err != nil {
		return nil, fmt.Errorf("fetching the issuer's keys: %w", err)
	}
	return io.NopCloser(bytes.NewReader(data)), nil
}

// httpClient returns a client that honors the proxy variables and follows no redirect to another scheme.
func httpClient(roots *x509.CertPool) *http.Client {
	return &http.Client{
		Timeout:   httpTimeout,
		Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: &tls.Config{RootCAs: roots}},
		CheckRedirect: func(next *http.Request, via []*http.Request) error {
			if len(via) > 5 || next.URL.Scheme != via[0].URL.Scheme {
				return errors.New("too many redirects, or one to another scheme")
			}
			return checkURL(next.URL.String())
		},
	}
}

func get(ctx context.Context, client *http.Client, address string, header http.Header) ([]byte, error) {
	if err := checkURL(address); err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	maps.Copy(req.Header, header)
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s%s answered with HTTP status %d", req.URL.Host, req.URL.Path, resp.StatusCode)
	}
	data, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse+1))
	if len(data) > maxResponse {
		return nil, fmt.Errorf("the response of %s is larger than %d bytes", req.URL.Host, maxResponse)
	}
	return data, err
}
