package ceremony

import (
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"

	"github.com/chancery-project/chancery/trust/pki"
)

// readRequest returns the key of a certificate signing request. The step decides everything else in the certificate.
func (p *Plan) readRequest(name string) (crypto.PublicKey, error) {
	data, err := readBounded(p.path(name), false)
	if err != nil {
		return nil, fmt.Errorf("key.request: %w", err)
	}
	csr, err := parseRequest(data)
	if err != nil {
		return nil, fmt.Errorf("key.request: %s: %w", name, err)
	}
	for _, u := range csr.URIs {
		if u.String() != p.domain.URI() {
			return nil, fmt.Errorf("key.request: %s asks for %.200q, but the ceremony's trust domain is %s", name, u, p.domain)
		}
	}
	return csr.PublicKey, nil
}

// parseRequest parses one certificate signing request in DER or PEM, and verifies its signature.
func parseRequest(data []byte) (*x509.CertificateRequest, error) {
	csr, err := x509.ParseCertificateRequest(data)
	if err != nil {
		blocks, _ := pki.Decode(data)
		if len(blocks) != 1 {
			return nil, errors.New("it must hold one certificate signing request")
		}
		if csr, err = x509.ParseCertificateRequest(blocks[0].Bytes); err != nil {
			return nil, fmt.Errorf("it holds a damaged request, or something else (%.40q)", blocks[0].Type)
		}
	}
	if err := pki.CheckRequestSignature(csr); err != nil {
		return nil, fmt.Errorf("its signature is invalid: %w", err)
	}
	return csr, nil
}
