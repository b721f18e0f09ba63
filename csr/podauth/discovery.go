package podauth

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/network"
	"github.com/chancery-project/chancery/internal/oidc"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

const discoveryTimeout = 10 * time.Second

// discovery fetches an issuer's key set by OpenID Connect discovery.
type discovery struct{ issuer, caFile string }

func (d discovery) keySet(ctx context.Context) (io.ReadCloser, error) {
	data, err := d.fetch(ctx)
	if _, ok := errors.AsType[*oidc.StatusError](err); ok {
		err = fmt.Errorf("%w; if the issuer is not public, use kubeconfig instead of discovery", err)
	}
	if err != nil {
		return nil, err
	}
	return io.NopCloser(bytes.NewReader(data)), nil
}

func (d discovery) fetch(ctx context.Context) ([]byte, error) {
	roots, err := d.roots()
	if err != nil {
		return nil, fmt.Errorf("discoveryCAFile %s: %w", d.caFile, err)
	}
	transport := network.NewDialer().Transport(&tls.Config{RootCAs: roots})
	transport.DisableKeepAlives = true
	client := &http.Client{
		Timeout:   discoveryTimeout,
		Transport: transport,
		CheckRedirect: func(r *http.Request, via []*http.Request) error {
			if r.URL.Scheme != "https" || len(via) > 5 {
				return errors.New("redirected to plain HTTP, or too often")
			}
			return nil
		},
	}
	issuer := oidc.Client{HTTP: client}
	keys, err := issuer.KeysURL(ctx, d.issuer)
	if err != nil {
		return nil, fmt.Errorf("OIDC discovery for %s: %w", d.issuer, err)
	}
	if !strings.HasPrefix(keys, "https://") {
		return nil, fmt.Errorf("OIDC discovery for %s: jwks_uri is not an https URL", d.issuer)
	}
	return issuer.Get(ctx, keys)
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
	certs, err := pki.ParseCAFile(data)
	return pki.Pool(certs), err
}
