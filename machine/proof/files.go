package proof

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"sync"

	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/trust/pki"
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
	return pki.Pool(certs), nil
}

// crlFile is a file of CRLs. It is parsed only when it has changed, because it may be large and anyone can ask to enroll.
type crlFile struct {
	mu   sync.Mutex
	data []byte
	crls []*x509.RevocationList
	err  error
}

// read returns the CRLs in the file.
func (f *crlFile) read(path string) ([]*x509.RevocationList, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	data, err := infile.Read(path, pki.MaxCRLFileSize)
	if err != nil {
		return nil, err
	}
	if len(data) == 0 || !bytes.Equal(data, f.data) {
		f.data = data
		f.crls, f.err = parseCRLs(data)
	}
	if f.err != nil {
		return nil, fmt.Errorf("%s: %w", path, f.err)
	}
	return f.crls, nil
}

func parseCRLs(data []byte) (crls []*x509.RevocationList, _ error) {
	blocks, err := pki.Decode(data)
	if err != nil {
		return nil, err
	}
	for i, b := range blocks {
		crl, err := pki.ParseAnyCRL(b.Bytes)
		if err != nil {
			return nil, fmt.Errorf("object %d is not a CRL: %w", i+1, err)
		}
		crls = append(crls, crl)
	}
	return crls, nil
}
