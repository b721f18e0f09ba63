package podauth

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"

	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/oidc"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// discovery fetches an issuer's key set by OpenID Connect discovery.
type discovery struct{ issuer, caFile string }

func (d discovery) keySet(ctx context.Context) (io.ReadCloser, error) {
	roots, err := d.roots()
	if err != nil {
		return nil, fmt.Errorf("discoveryCAFile %s: %w", d.caFile, err)
	}
	keys, err := oidc.NewClient(roots, nil).KeySet(ctx, d.issuer)
	if _, ok := errors.AsType[*oidc.StatusError](err); ok {
		err = fmt.Errorf("%w; if the issuer is not public, use kubeconfig instead of discovery", err)
	}
	return keys, err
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
