package servercert

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

const (
	outgoingTimeout = 3 * time.Second // less than clients wait for a handshake
	outgoingRetry   = time.Minute     // how long a failure to issue is cached
)

// OnDemand holds the server's additional certificates, for clients that cannot verify its usual one during a rotation
// or a migration. Each is issued during the first handshake that needs it.
type OnDemand struct {
	own       *Manager
	authority *authority.Manager
	logger    *slog.Logger
	revoked   func() *revocation.Set
	outgoing  cached // under the root that a rotation replaces
	second    cached // in the other trust domain of a migration
}

// OnDemand returns an empty holder of further certificates for the same names.
func (k *Manager) OnDemand(revoked func() *revocation.Set) *OnDemand {
	return &OnDemand{own: k, authority: k.config.Authority, logger: k.config.Logger, revoked: revoked}
}

// cached is one of the server's further certificates.
type cached struct {
	mu     notify.Mutex // held while the certificate is issued
	signer string       // the ID of its root or issuer
	id     *trust.Identity
	renew  time.Time // when to issue it again, also after a failure
}

// Outgoing returns the server's certificate under the old root from the activation of a new root until the old one is
// retired, and otherwise nil. It is issued on demand, during a handshake.
func (o *OnDemand) Outgoing() *trust.Identity {
	root := o.authority.Signing.OutgoingRoot()
	if root == "" {
		return nil
	}
	c := &o.outgoing
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	if c.signer != root {
		c.signer = root
		c.id = nil
		c.renew = now
	}
	if c.id != nil {
		if revoked, _ := o.revoked().Serial(c.id.Leaf().SerialNumber); revoked || !pki.Current(c.id.Leaf(), now) {
			c.id = nil
			c.renew = now
		}
	}
	if now.Before(c.renew) {
		return c.id
	}
	id, err := o.issueOutgoing()
	if err != nil {
		o.logger.Warn("cannot issue a server certificate under the old root; clients need the new root to connect",
			"root", root, "reason", err.Error())
		c.renew = now.Add(outgoingRetry)
		return c.id
	}
	c.id = id
	c.renew = now.Add(id.NotAfter().Sub(now) / 2)
	return id
}

// issueOutgoing issues the server's certificate under the old root.
func (o *OnDemand) issueOutgoing() (*trust.Identity, error) {
	ctx, cancel := context.WithTimeout(context.Background(), outgoingTimeout)
	defer cancel()
	issuer, err := o.authority.Signing.OutgoingIssuer(ctx)
	if err != nil {
		return nil, err
	}
	return o.issueIdentity(ctx, issuer)
}

// issueIdentity issues a further certificate for the server, with a key of its own.
func (o *OnDemand) issueIdentity(ctx context.Context, issuer *ca.Issuer) (*trust.Identity, error) {
	key, err := ca.GenerateKey(o.own.keyType(issuer))
	if err != nil {
		return nil, err
	}
	got, err := o.own.issueBy(ctx, issuer, key)
	if err != nil {
		return nil, err
	}
	return trust.NewIdentity(trust.SystemID(issuer.Domain(), "server"), got.Chain, key, got.Bundle, time.Now())
}

// ForAdmin returns the certificate for an admin who expects the server in a trust domain. During a rotation it
// prefers the old root, which every admin has; during a migration, admins may be in either domain.
func (o *OnDemand) ForAdmin(expected trust.Domain) *trust.Identity {
	outgoing := o.Outgoing()
	own := o.own.Current()
	for _, id := range []*trust.Identity{outgoing, own} {
		if id != nil && (expected.IsZero() || id.ID.Domain() == expected) {
			return id
		}
	}
	return cmp.Or(o.certificateIn(expected), outgoing, own)
}

// certificateIn returns a certificate that is issued on demand, or nil if no issuer signs for the trust domain.
func (o *OnDemand) certificateIn(d trust.Domain) *trust.Identity {
	pair, err := o.authority.Signing.Issuers()
	if err != nil || d.IsZero() {
		return nil
	}
	issuer, err := pair.As(trust.SystemID(d, "server"))
	if err != nil {
		return nil
	}
	c := &o.second
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	fresh := c.signer == issuer.SKI() && now.Before(c.renew)
	if fresh && (c.id == nil || pki.Current(c.id.Leaf(), now)) {
		return c.id
	}
	c.signer = issuer.SKI()
	c.renew = now.Add(outgoingRetry)
	ctx, cancel := context.WithTimeout(context.Background(), outgoingTimeout)
	defer cancel()
	c.id, err = o.issueIdentity(ctx, issuer)
	if err != nil {
		o.logger.Warn("cannot issue a server certificate for admins", "trust_domain", d.String(), "reason", err.Error())
		return nil
	}
	c.renew = now.Add(c.id.NotAfter().Sub(now) / 2)
	return c.id
}
