// Package files has issuers signed by a parent whose certificate and key are in files, in the layouts of ca/plugged.
// That CA then signs short-lived issuers instead of workload certificates, and can be replaced by another under the
// same root.
//
// Like every signature, these go through Prepare and Issue, so they are linted and audited.
package files

import (
	"context"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/parent"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// Config says where the parent's files are.
type Config struct {
	Dir    string
	Layout plugged.Layout
	Domain trust.Domain
	TTL    time.Duration
	Log    *audit.Log
	LogID  func() uint32 // returns the prefix of the serials
}

// Parent is a CA in files.
type Parent struct{ config Config }

// New returns a parent. The files are read for each signature.
func New(c Config) *Parent { return &Parent{c} }

// Sign signs with the CA currently in the files. The roots there only check the files' own consistency; the authority
// verifies the result against the roots that it was initialized with.
func (p *Parent) Sign(ctx context.Context, der []byte) ([]*x509.Certificate, error) {
	csr, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return nil, fmt.Errorf("parsing the issuer CSR: %w", err)
	}
	c := p.config
	set, err := plugged.Read(c.Dir, c.Layout)
	if err != nil {
		return nil, err
	}
	bundle, err := trust.NewBundle(c.Domain, 1, set.Roots)
	if err != nil {
		return nil, fmt.Errorf("directory %s: %w", c.Dir, err)
	}
	signer, err := ca.NewIssuer(ca.IssuerConfig{Domain: c.Domain, Key: set.Key, Chain: set.Chain, Bundle: bundle, LogID: c.LogID(), Log: c.Log})
	if err != nil {
		return nil, fmt.Errorf("directory %s: %w", c.Dir, err)
	}
	terms := ca.IssuerTerms{TTL: c.TTL}
	// A request for an intermediate is granted only if the chain allows two more CAs. Otherwise the result has path
	// length 0, and the caller's check names what the chain lacks.
	if pki.CheckPathLength(signer.Path(), 2, c.Domain.String()) == nil {
		terms.PathLen = parent.PathLen(csr)
	}
	who := audit.Requester{Method: "issuer renewal by parent files"}
	cert, err := signer.SignSubordinate(ctx, csr.PublicKey, terms, who)
	if err != nil {
		return nil, fmt.Errorf("directory %s: %w", c.Dir, err)
	}
	// the roots too, because one may have been renewed
	return slices.Concat([]*x509.Certificate{cert}, signer.Chain(), set.Cross, set.Roots), nil
}
