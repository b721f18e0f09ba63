package client

import (
	"context"
	"crypto/x509"
	"fmt"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/oidc"
	"github.com/chancery-project/chancery/trust"
)

const maxToken = 16 << 10 // bytes of a token file

// TokenFile returns a token source that reads a file each time, as kubelet replaces projected tokens in place.
func TokenFile(path string) func(context.Context) (string, error) {
	return func(context.Context) (string, error) {
		data, err := infile.Read(path, maxToken)
		if err != nil {
			return "", fmt.Errorf("reading token: %w", err)
		}
		token, err := infile.Text(data)
		if err != nil {
			return "", fmt.Errorf("reading token: %s: %w", path, err)
		}
		token = strings.TrimSpace(token)
		if token == "" {
			return "", fmt.Errorf("reading token: %s is empty", path)
		}
		return token, nil
	}
}

// RootsFile returns a source of roots that reads a PEM file each time.
func RootsFile(path string) func() ([]*x509.Certificate, error) {
	return func() ([]*x509.Certificate, error) {
		data, err := infile.Read(path, trust.MaxPEMBytes)
		if err != nil {
			return nil, fmt.Errorf("reading server roots: %w", err)
		}
		certs, err := trust.ParseCertificates(data)
		if err != nil {
			return nil, fmt.Errorf("reading server roots %s: %w", path, err)
		}
		return certs, nil
	}
}

// TokenExpiry reads a JWT's exp claim without verifying the token.
func TokenExpiry(token string) (time.Time, bool) {
	var claims struct {
		Exp float64 `json:"exp"`
	}
	if oidc.UnverifiedClaims(token, &claims) != nil || claims.Exp <= 0 {
		return time.Time{}, false
	}
	return time.Unix(int64(claims.Exp), 0), true
}
