package signer

import (
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/signing"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/random"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/trust"
)

// The API's limits on the lifetime of pod certificates, and on their refresh time.
const (
	minPodLifetime = time.Hour
	refreshMargin  = 10 * time.Minute // minimum distance from NotBefore and NotAfter
)

// maxUnwrittenAge is how long after its NotBefore a certificate may still be written, because the API server rejects
// those older than five minutes.
const maxUnwrittenAge = 4 * time.Minute

// SignerConfig configures a Signer.
type SignerConfig struct {
	Env
	// Cluster names the cluster of the requests.
	Cluster string
	// PodLifetime is the lifetime of pod certificates, including backdating, unless the request asks for less.
	PodLifetime time.Duration
	// Requesters holds the ID paths that each user may request with a CertificateSigningRequest.
	Requesters map[string]*ca.Profile
	// Root appends the root to chains of CertificateSigningRequests.
	Root bool
}

// Signer signs Kubernetes certificate requests. Its methods are safe for concurrent use.
type Signer struct {
	config   SignerConfig
	pipeline signing.Pipeline
	chains   csr.ChainCache
	refusals *RefusalLog
}

// NewSigner returns a signer.
func NewSigner(c SignerConfig) *Signer {
	return &Signer{
		config: c, pipeline: signing.Pipeline{Agents: c.Agents, Sampler: c.Sampler},
		refusals: NewRefusalLog(c.Env),
	}
}

// API labels the certificates that this package issues, as distinct from those of the APIs in csr.
const API = "kubernetes"

// Signed is an issued certificate, in the form that a request's status needs.
type Signed struct {
	Chain                        []byte // PEM, the leaf first
	NotBefore, NotAfter, Refresh time.Time
	ID                           string
	// WriteBy is the last time at which the certificate may be written. After it, a new one is signed.
	WriteBy time.Time

	// Only for cert-manager.
	Roots   []byte // PEM
	Message string
}

// issueRequest is a validated request for one certificate.
type issueRequest struct {
	id                       trust.ID
	exact                    bool // issue exactly this ID or nothing, even during a migration
	key                      crypto.PublicKey
	attestation              *ca.Attestation
	ttl                      time.Duration // used if maxLifetime is 0
	minLifetime, maxLifetime time.Duration // bounds on NotAfter - NotBefore; 0 for none
	root                     bool          // append the roots to the chain
	requester                audit.Requester
	node                     string // where the holder is, for the ledger
}

// sign issues a certificate and records it in the ledger.
func (s *Signer) sign(ctx context.Context, o issueRequest) (*Signed, *Refusal) {
	var id trust.ID
	var err error
	// Choose the issuer, and count the call as in progress, so that a rotation waits for it.
	shared := evidence.Enter(s.config.Agents.Ledger().InFlight, func() (*csr.Chains, *evidence.Calls) {
		var issuer *ca.Issuer
		issuer, id, err = s.issuerFor(o)
		if err != nil {
			return nil, nil
		}
		r := s.chains.Of(issuer, s.config.Agents.Ledger())
		return r, r.Calls()
	})
	switch {
	case errors.Is(err, ca.ErrName):
		return nil, refusalOf(err)
	case err != nil:
		return nil, Transient(csr.ReasonNotReady, "%v", err)
	}
	defer shared.Leave()
	if s.config.Revocations.Revoked().Identity(id.String()) {
		return nil, Transient(csr.ReasonRevoked, "%s is revoked; it gets no certificate until an admin restores it", id)
	}
	template := s.template(o, id)
	name := id.String()
	order := &signing.Order{
		API: API, ID: id, Issuer: shared.Issuer(), Template: template,
		Recipient: silentClient{shared, evidence.Client{
			Cluster: s.config.Cluster, Identity: name, Caller: name, Location: o.node, Remote: o.requester.CredentialID,
		}},
	}
	s.pipeline.Sign(ctx, slices.Values([]*signing.Order{order}), signing.Unpaced{})
	if order.Err != nil {
		return nil, refusalOf(order.Err)
	}
	return result(o, id, order.Certificate, template.draft.Certificate(), shared.Issuer()), nil
}

// template describes the certificate of a request, for the identity in its issuer's trust domain.
func (s *Signer) template(o issueRequest, id trust.ID) *boundedTemplate {
	r := ca.Request{ID: id, PublicKey: o.key, TTL: o.ttl, Attestation: o.attestation, Requester: o.requester}
	r.DeriveName = s.config.DerivesNames != nil && s.config.DerivesNames()
	return &boundedTemplate{
		profile: s.config.Profile, request: r, minLifetime: o.minLifetime, maxLifetime: o.maxLifetime,
	}
}

// silentClient is the holder of a certificate from this package. Rotations wait until the certificate expires, because
// there is no evidence of when a pod starts to use the next one.
type silentClient struct {
	chains *csr.Chains // of the certificate's issuer
	client evidence.Client
}

// Record implements signing.Recipient.
func (c silentClient) Record(_ context.Context, ledger *evidence.Ledger, cert *ca.Certificate) {
	ledger.Recorder.ToClient(c.client, c.chains.Leaf(cert))
}

// issuerFor returns the issuer for a request, and the identity in that issuer's trust domain. An error that wraps
// ca.ErrName means that the trust domain of an exact identity is not being issued.
func (s *Signer) issuerFor(o issueRequest) (*ca.Issuer, trust.ID, error) {
	p, err := s.config.Authority.Issuers()
	if err != nil {
		return nil, o.id, err
	}
	if !o.exact {
		return p.For(o.id)
	}
	if err := p.Allows(o.id); err != nil {
		return nil, o.id, fmt.Errorf("%w: %w", ca.ErrName, err)
	}
	issuer, err := p.As(o.id)
	return issuer, o.id, err
}

// result encodes an issued certificate with its chain. leaf is its parsed draft.
func result(o issueRequest, id trust.ID, cert *ca.Certificate, leaf *x509.Certificate, i *ca.Issuer) *Signed {
	chain := trust.EncodeCertificates(&x509.Certificate{Raw: cert.DER})
	chain = append(chain, trust.EncodeCertificates(i.Chain()...)...)
	if o.root {
		chain = append(chain, trust.EncodeCertificates(i.Bundle().All()...)...) // includes a migration's other domain
	}
	return &Signed{
		Chain: chain, NotBefore: leaf.NotBefore, NotAfter: leaf.NotAfter,
		Refresh: refreshAt(leaf.NotBefore, leaf.NotAfter, time.Now()), ID: id.String(),
		WriteBy: leaf.NotBefore.Add(maxUnwrittenAge),
	}
}

// refreshAt returns a random time between 40% and 60% of the remaining lifetime, within the API's limits, so that pods
// that started together do not renew together.
func refreshAt(notBefore, notAfter, now time.Time) time.Time {
	left := notAfter.Sub(now)
	at := now.Add(left*2/5 + random.N(left/5+1)).Truncate(time.Second)
	at = clock.Later(at, notBefore.Add(refreshMargin))
	return clock.Earlier(at, notAfter.Add(-refreshMargin))
}

// refusalOf maps an error of package ca to a refusal. Errors that depend on the config are not final.
func refusalOf(err error) *Refusal {
	switch {
	case errors.Is(err, ca.ErrKey):
		return Permanent(ReasonKeyType, "%v", err)
	case errors.Is(err, ca.ErrName):
		return Transient(csr.ReasonIdentity, "%v", err)
	case errors.Is(err, ca.ErrNotReady):
		return Transient(csr.ReasonNotReady, "%v", err)
	}
	return Transient(csr.ReasonInternal, "%v", err)
}
