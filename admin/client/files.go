package client

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/trust"
)

// maxFile bounds a PEM file.
const maxFile = 1 << 20

// files is a credential in PEM files, which are read again for each connection.
type files struct {
	cert, key, bundle string
	managed           Directory // set if the client refreshes the files
}

func (f files) String() string { return f.bundle }

func (files) close() {}

func (f files) load(context.Context) (*credential, error) {
	c, err := f.read()
	if err != nil { // an agent may have replaced the files between two reads
		c, err = f.read()
	}
	if err != nil {
		return nil, fmt.Errorf("admin credentials: %w", err)
	}
	return c, nil
}

func (f files) read() (c *credential, err error) {
	c = new(credential)
	c.chain, err = ReadFile(f.cert, trust.ParseCertificates)
	if err != nil {
		return nil, err
	}
	c.id, err = trust.LeafID(c.chain[0])
	if err != nil {
		return nil, fmt.Errorf("%s is not an X.509-SVID: %w", f.cert, err)
	}
	c.key, err = ReadFile(f.key, trust.ParseKey)
	if err != nil {
		return nil, err
	}
	if !trust.SameKey(c.key.Public(), c.chain[0].PublicKey) {
		return nil, fmt.Errorf("%s is not the key of the certificate in %s", f.key, f.cert)
	}
	roots, err := ReadFile(f.bundle, trust.ParseCertificates)
	c.rootsOf = func(d trust.Domain) []*x509.Certificate { return rootsFor(d, roots) }
	return c, err
}

// rootsFor drops the roots that name another trust domain from a file that mixes several, so that a federated CA cannot
// impersonate the server. If every root names another domain, all are kept: the file is then not a mix, and an external
// root may have any name.
func rootsFor(d trust.Domain, roots []*x509.Certificate) []*x509.Certificate {
	own := slices.DeleteFunc(slices.Clone(roots), func(c *x509.Certificate) bool {
		return len(c.URIs) == 1 && c.URIs[0].Scheme == "spiffe" && c.URIs[0].Host != d.String()
	})
	if len(own) == 0 {
		return roots
	}
	return own
}

// ReadFile parses a PEM file of at most 1 MiB. Its errors name the file.
func ReadFile[T any](path string, parse func([]byte) (T, error)) (value T, err error) {
	data, err := infile.Read(path, maxFile)
	if _, ok := errors.AsType[*infile.TooLargeError](err); ok {
		return value, fmt.Errorf("%s is larger than 1 MiB; expected a PEM file", path)
	} else if err != nil {
		return value, err
	}
	if value, err = parse(data); err != nil {
		return value, fmt.Errorf("%s: %w", path, err)
	}
	return value, nil
}
