package catest

import (
	"crypto/x509"
	"path/filepath"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/trust"
)

// signerLogID is the log ID in the serials of a Signer.
const signerLogID = ca.MinLogID + 1

// Signer is a root and an issuer under it, with an audit log but without a store.
type Signer struct {
	*ca.Created
	Domain    trust.Domain
	Profile   *ca.Profile // the default one for workloads
	Log       *audit.Log  // of the issuers that NewIssuer returns
	AuditFile string      // of Log

	t testing.TB
}

// NewSigner creates the root and the issuer of a trust domain.
func NewSigner(t testing.TB, td trust.Domain) *Signer {
	t.Helper()
	s := &Signer{t: t, Domain: td, Profile: workloadProfile(t), AuditFile: filepath.Join(t.TempDir(), "audit.jsonl")}
	s.Log = openAuditLog(t, s.AuditFile)
	var err error
	s.Created, err = ca.Create(t.Context(), ca.CreateConfig{Domain: td, LogID: signerLogID, Log: s.Log})
	check(t, err)
	return s
}

// NewIssuer opens the issuer with a bundle of a generation. Without roots, the bundle has only the Signer's root.
func (s *Signer) NewIssuer(generation uint64, roots ...*x509.Certificate) *ca.Issuer {
	s.t.Helper()
	if len(roots) == 0 {
		roots = []*x509.Certificate{s.Root}
	}
	bundle, err := trust.NewBundle(s.Domain, generation, roots)
	check(s.t, err)
	issuer, err := ca.NewIssuer(ca.IssuerConfig{
		Domain: s.Domain, Key: s.IssuerKey, Chain: []*x509.Certificate{s.Issuer}, Bundle: bundle, LogID: signerLogID,
		Log: s.Log,
	})
	check(s.t, err)
	return issuer
}

// Issue has an issuer sign a request, bypassing authentication.
func Issue(t testing.TB, issuer *ca.Issuer, profile *ca.Profile, request ca.Request) *x509.Certificate {
	t.Helper()
	token, err := issuer.Prepare(profile, request)
	check(t, err)
	issued, err := issuer.Issue(t.Context(), token)
	check(t, err)
	cert, err := x509.ParseCertificate(issued.DER)
	check(t, err)
	return cert
}

// Identity is like Issue, but generates the request's key, and returns the verified identity.
func Identity(t testing.TB, issuer *ca.Issuer, profile *ca.Profile, request ca.Request) *trust.Identity {
	t.Helper()
	key, err := ca.GenerateKey(ca.P256)
	check(t, err)
	request.PublicKey = key.Public()
	chain := append([]*x509.Certificate{Issue(t, issuer, profile, request)}, issuer.Chain()...)
	identity, err := trust.NewIdentity(request.ID, chain, key, issuer.Bundle(), time.Now())
	check(t, err)
	return identity
}
