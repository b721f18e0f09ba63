package certmanager

import (
	"context"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/dnsnames"
	"github.com/chancery-project/chancery/csr/signer"
	"github.com/chancery-project/chancery/csr/signing"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/certmanager"
	"github.com/chancery-project/chancery/trust"
)

// API labels the certificates that this package issues.
const API = "cert-manager"

// ReasonQuota refuses a Certificate beyond its namespace's quota. The other reasons are those of package signer.
const ReasonQuota = "QuotaExceeded"

// maxUnwritten is how long a signed certificate may wait for its status to be written. Its roots could otherwise be
// those of a rotation's earlier phase.
const maxUnwritten = 30 * time.Second

// decider takes a request through all checks, and signs it. It is safe for concurrent use.
type decider struct {
	settings *Settings
	env      Env
	throttle throttle
	refusals *signer.RefusalLog
}

// decide signs or refuses a request, and audits a refusal.
func (d *decider) decide(ctx context.Context, r *certmanager.Request) (*signer.Signed, *signer.Refusal) {
	who := audit.Requester{
		Method: "CertificateRequest", Cluster: d.settings.Cluster.Name, Namespace: r.Namespace, User: r.Spec.User,
		CredentialID: "CertificateRequest " + r.Namespace + "/" + r.Name,
	}
	id, _ := ca.SecretID(d.env.Domain, r.Namespace, r.Certificate) // zero if the request has no Certificate
	signed, refusal := d.issue(ctx, r, id, who)
	// A pending request is tried again and again, so its refusal is recorded only if it is about the identity.
	if refusal != nil && (refusal.Final || refusal.Reason == csr.ReasonRevoked) {
		d.refusals.Add(refusal, id.String(), who)
	}
	return signed, refusal
}

func (d *decider) issue(
	ctx context.Context, r *certmanager.Request, id trust.ID, who audit.Requester,
) (*signer.Signed, *signer.Refusal) {
	// 1. Find the Certificate that waits for the request.
	owner, err := d.env.Watch.Owner(ctx, r, d.settings.quota)
	if err != nil {
		return nil, d.refusalOfOwner(err, r.Namespace)
	}
	// 2. Decide on what it asks for.
	a, refusal := parseAsk(r.Spec)
	if refusal != nil {
		return nil, refusal
	}
	n, refusal := authorize(a, id, d.tenant(r.Namespace), d.env.Watch.WebhookHosts())
	if refusal != nil {
		return nil, refusal
	}
	// 3. Choose the issuer, as the current rotation requires.
	var current string
	if owner.Secret != nil {
		current = hex.EncodeToString(owner.Secret.IssuerKeyID)
	}
	by, err := d.env.Secrets.For(ctx, id, current)
	if err != nil {
		return nil, signer.Transient(csr.ReasonNotReady, "%v", err)
	}
	if d.env.Revocations.Revoked().Identity(by.ID.String()) {
		return nil, signer.Transient(csr.ReasonRevoked,
			"%s is revoked; it gets no certificate until an admin restores it", by.ID)
	}
	if refusal := d.throttle.take(r.Namespace, owner.UID); refusal != nil {
		return nil, refusal
	}
	// 4. Sign.
	order := &signing.Order{API: API, ID: by.ID, Issuer: by.Issuer, InSecret: true, Template: &signing.ByProfile{
		Profile: d.env.Secrets.Profile(), Request: ca.Request{
			ID: by.ID, PublicKey: a.key, TTL: a.duration, DNSNames: n.dns, CommonName: n.commonName, DeriveName: true,
			OnlyUsage: a.onlyUsage(), Requester: who,
		},
	}}
	pipeline := signing.Pipeline{Agents: d.env.Agents, Sampler: d.env.Sampler}
	pipeline.Sign(ctx, slices.Values([]*signing.Order{order}), signing.Unpaced{})
	if order.Err != nil {
		return nil, refusalOfCA(order.Err)
	}
	chain := append([]*x509.Certificate{{Raw: order.Certificate.DER}}, by.Issuer.Chain()...)
	return &signer.Signed{
		Chain: trust.EncodeCertificates(chain...), Roots: trust.EncodeCertificates(by.Roots...),
		WriteBy: time.Now().Add(maxUnwritten), Message: d.message(a, n, by, order.Certificate.NotAfter),
	}, nil
}

func (d *decider) tenant(namespace string) dnsnames.Tenant {
	return d.env.Names.Tenant(d.settings.Cluster.Name, d.settings.clusterDomain, namespace, d.settings.grants)
}

// foresee returns why today's rules would refuse the names in a Certificate's Secret, or "".
func (d *decider) foresee(c *certmanager.Certificate) string {
	a := &ask{dns: c.Secret.DNSNames, commonName: c.Secret.CommonName}
	if _, refusal := authorize(a, c.Secret.ID, d.tenant(c.Namespace), nil); refusal != nil && refusal.Final {
		return refusal.Error()
	}
	return ""
}

// message says how a certificate differs from its request.
func (d *decider) message(a *ask, n names, by authority.SecretSigner, notAfter time.Time) string {
	m := "Issued " + by.ID.String() + " until " + text.Time(notAfter) + "."
	if longest := d.settings.MaxDuration; !notAfter.Before(by.Issuer.NotAfter()) {
		m += " It expires early, because " + by.Limit + "."
	} else if a.duration > longest {
		m += " It expires early, because certManager.maxDuration is " + text.FlagValue(longest) + "."
	}
	if len(n.omitted) > 0 {
		m += " Left out, because the namespace does not own them: " + text.List(n.omitted, 8) + "."
	}
	return m
}

func (d *decider) refusalOfOwner(err error, namespace string) *signer.Refusal {
	switch {
	case errors.Is(err, certmanager.ErrQuota):
		return signer.Permanent(ReasonQuota, "namespace %s already has its quota of %s; delete one and run "+
			"`cmctl renew`, or ask an admin to raise certManager.quota",
			namespace, text.Count(d.settings.quota, "Certificate"))
	case errors.Is(err, certmanager.ErrNoCertificate), errors.Is(err, certmanager.ErrDuplicate):
		return signer.Permanent(signer.ReasonRequester, "%v; create a Certificate and leave its requests to "+
			"cert-manager, so that a rotation can renew it", err)
	}
	return signer.Transient(csr.ReasonNotReady, "%v", err)
}

// refusalOfCA maps an error of package ca. The issuer's name constraints and the profile's key types are final.
func refusalOfCA(err error) *signer.Refusal {
	switch {
	case errors.Is(err, ca.ErrKey):
		return signer.Permanent(signer.ReasonKeyType,
			"%v; change privateKey, or ask an admin to widen profile.keyTypes", err)
	case errors.Is(err, ca.ErrName):
		return signer.Permanent(signer.ReasonNames, "%v; request only names that the CA's chain permits", err)
	case errors.Is(err, ca.ErrNotReady):
		return signer.Transient(csr.ReasonNotReady, "%v", err)
	}
	return signer.Transient(csr.ReasonInternal, "%v", err)
}
