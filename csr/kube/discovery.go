package kube

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	json "encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/trust"
)

const (
	discoveryTimeout = 10 * time.Second
	maxDiscovery     = 1 << 20 // bytes of the discovery document or the CA file
)

// discovery fetches an issuer's key set by OpenID Connect discovery.
type discovery struct{ issuer, caFile string }

func (d discovery) keySet(ctx context.Context) (io.ReadCloser, error) {
	address := strings.TrimSuffix(d.issuer, "/") + "/.well-known/openid-configuration"
	body, err := d.get(ctx, address)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	var doc struct {
		Issuer string `json:"issuer"`
		Keys   string `json:"jwks_uri"`
	}
	switch err := json.NewDecoder(io.LimitReader(body, maxDiscovery)).Decode(&doc); {
	case err != nil:
		return nil, fmt.Errorf("%s is not a JSON document of at most 1 MiB: %w", address, err)
	case doc.Issuer != d.issuer:
		return nil, fmt.Errorf("%s is for issuer %.200q, not %q", address, doc.Issuer, d.issuer)
	case !strings.HasPrefix(doc.Keys, "https://"):
		return nil, fmt.Errorf("%s: jwks_uri %.200q is not an https URL", address, doc.Keys)
	}
	return d.get(ctx, doc.Keys)
}

func (d discovery) get(ctx context.Context, address string) (io.ReadCloser, error) {
	roots, err := d.roots()
	if err != nil {
		return nil, fmt.Errorf("discoveryCAFile %s: %w", d.caFile, err)
	}
	client := &http.Client{
		Timeout:   discoveryTimeout,
		Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true},
		CheckRedirect: func(r *http.Request, via []*http.Request) error {
			if r.URL.Scheme != "https" || len(via) > 5 {
				return errors.New("redirected to plain HTTP, or too often")
			}
			return nil
		},
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		resp.Body.Close()
		return nil, fmt.Errorf("GET %.300s: status %d; if the issuer is not public, use kubeconfig instead of discovery", address, resp.StatusCode)
	}
	return resp.Body, nil
}

// roots reads the CA file each time, so that it can be replaced. It returns nil for the system's roots.
func (d discovery) roots() (*x509.CertPool, error) {
	if d.caFile == "" {
		return nil, nil
	}
	data, err := infile.Read(d.caFile, trust.MaxPEMBytes)
	if err != nil {
		return nil, err
	}
	certs, err := trust.ParseCertificates(data)
	pool := x509.NewCertPool()
	for _, c := range certs {
		pool.AddCert(c)
	}
	return pool, err
}
