package server

import (
	"crypto/x509"
	"path/filepath"
	"slices"
	"time"

	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// An existing CA whose files this server uses is called adopted. Its directory may have a ca-crl.pem, whose revocations
// must stay in effect.

// adoptedFiles returns the files of the adopted CA, which is the issuer or its parent. It is nil without one.
func (c *Config) adoptedFiles() *IssuerConfig {
	if c.Issuer == nil && c.Parent != nil && c.Parent.Files != nil {
		return &IssuerConfig{CACerts: c.Parent.Files.CACerts, TLS: c.Parent.Files.TLS}
	}
	return c.Issuer
}

// crlFile returns where the directory of an adopted CA may have the CRLs of its mesh, or "".
func (c *Config) crlFile() string {
	p := pluggedIn(c.adoptedFiles())
	if p == nil {
		return ""
	}
	return filepath.Join(p.Dir, "ca-crl.pem")
}

// checkCRLFile returns an error if a new CA would not enforce the revocations in that file. It ignores faults of the
// other files, which the adoption reports.
func (c *Config) checkCRLFile(td trust.Domain) error {
	p := pluggedIn(c.adoptedFiles())
	if p == nil {
		return nil
	}
	set, err := plugged.Read(p.Dir, p.Layout)
	if err != nil {
		return nil
	}
	bundle, err := trust.NewBundle(td, 1, set.Roots)
	if err != nil {
		return nil
	}
	return siblings.CheckAdoption(c.crlFile(), siblings.NewCA{
		Siblings: c.Siblings, Bundle: bundle, Chain: slices.Concat(set.Chain, set.Cross), Signs: c.Issuer != nil,
	}, time.Now())
}

// Rejection returns why OpenSSL or Envoy would reject the SVIDs under a chain, or nil. It uses the CRLs in the files
// that the config names.
func (c *Config) Rejection(chain, roots []*x509.Certificate, now time.Time) error {
	paths := []string{c.crlFile()}
	for _, sibling := range c.Siblings {
		paths = append(paths, sibling.Files...)
	}
	return pki.Rejection(chain, roots, siblings.CRLsIn(paths), now)
}
