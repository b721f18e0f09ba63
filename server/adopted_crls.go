package server

import (
	"path/filepath"
	"slices"
	"time"

	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/trust"
)

// An existing CA whose files this server uses is called adopted. Its directory may have a ca-crl.pem, whose revocations
// must stay in effect.

// adoptedFiles returns the files of the adopted CA, which is the issuer or its parent. It is nil without one.
func (s *Settings) adoptedFiles() *IssuerConfig {
	if s.Issuer == nil && s.Parent != nil && s.Parent.Files != nil {
		return &IssuerConfig{CACerts: s.Parent.Files.CACerts, TLS: s.Parent.Files.TLS}
	}
	return s.Issuer
}

// crlFile returns where the directory of an adopted CA may have the CRLs of its mesh, or "".
func (s *Settings) crlFile() string {
	p := s.adoptedFiles().plugged()
	if p == nil {
		return ""
	}
	return filepath.Join(p.Dir, "ca-crl.pem")
}

// checkCRLFile returns an error if a new CA would not enforce the revocations in that file. It ignores faults of the
// other files, which the adoption reports.
func (s *Settings) checkCRLFile() error {
	p := s.adoptedFiles().plugged()
	if p == nil {
		return nil
	}
	set, err := plugged.Read(p.Dir, p.Layout)
	if err != nil {
		return nil
	}
	bundle, err := trust.NewBundle(s.domain, 1, set.Roots)
	if err != nil {
		return nil
	}
	return siblings.CheckAdoption(s.crlFile(), siblings.NewCA{
		Siblings: s.Siblings, Bundle: bundle, Chain: slices.Concat(set.Chain, set.Cross), Signs: s.Issuer != nil,
	}, time.Now())
}
