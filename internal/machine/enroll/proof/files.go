package proof

import (
	"crypto/x509"
	"fmt"

	"github.com/chancery-project/chancery/internal/pki"
)

// readFile parses a small file, and names it in errors.
func readFile[T any](path string, parse func([]byte) (T, error)) (v T, _ error) {
	data, err := pki.ReadFile(path)
	if err != nil {
		return v, err
	}
	if v, err = parse(data); err != nil {
		return v, fmt.Errorf("%s: %w", path, err)
	}
	return v, nil
}

func readRoots(path string) (*x509.CertPool, error) {
	certs, err := readFile(path, pki.ParseCAFile)
	if err != nil {
		return nil, fmt.Errorf("roots: %w", err)
	}
	return poolOf(certs), nil
}

func poolOf(certs []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, c := range certs {
		pool.AddCert(c)
	}
	return pool
}

func parseCRLs(data []byte) (crls []*x509.RevocationList, _ error) {
	blocks, err := pki.Decode(data)
	if err != nil {
		return nil, err
	}
	for i, b := range blocks {
		crl, err := x509.ParseRevocationList(b.Bytes)
		if err != nil {
			return nil, fmt.Errorf("object %d is not a CRL: %w", i+1, err)
		}
		crls = append(crls, crl)
	}
	return crls, nil
}
