package pki

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
)

// ParseCAFile reads the certificates of a file that is only used to verify, such as a system's roots. Only the size of
// the file limits their number, because they are sent to nobody.
func ParseCAFile(data []byte) ([]*x509.Certificate, error) {
	blocks, err := Decode(data)
	if err != nil {
		return nil, err
	}
	return ParseBlocks(blocks, x509.ParseCertificate)
}

// ParseBlocks parses each block as a certificate. An error names the block.
func ParseBlocks(blocks []*pem.Block, parse func([]byte) (*x509.Certificate, error)) ([]*x509.Certificate, error) {
	certs := make([]*x509.Certificate, len(blocks))
	for i, b := range blocks {
		if b.Type != "CERTIFICATE" {
			return nil, fmt.Errorf("PEM block %d is a %q; expected a CERTIFICATE%s", i+1, b.Type, ConversionHint(b.Type))
		}
		var err error
		if certs[i], err = parse(b.Bytes); err != nil {
			return nil, fmt.Errorf("PEM block %d: %w", i+1, err)
		}
	}
	return certs, nil
}
