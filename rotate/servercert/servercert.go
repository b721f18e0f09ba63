// Package servercert issues and renews the server's own certificate. On demand it also issues those that clients need
// during a rotation or a migration.
package servercert

import (
	"cmp"
	"context"
	"crypto"
	"crypto/x509"
	"log/slog"
	"net/netip"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/rotate"
	"github.com/chancery-project/chancery/trust"
)

// Config says who signs the server's certificates, and for which names.
type Config struct {
	Authority *authority.Manager
	DNS       []string
	IPs       []netip.Addr
	KeyType   ca.KeyType // unless the issuer's SVIDs have ML-DSA keys; default p256
	Logger    *slog.Logger
}

// Manager holds the server's certificate.
type Manager struct {
	config  Config
	rotator *rotate.Rotator
}

// New returns a manager, which has no certificate until it runs.
func New(c Config) *Manager {
	k := &Manager{config: c}
	k.rotator = rotate.NewRotator(rotate.RotatorConfig{
		ID: trust.SystemID(c.Authority.CurrentDomain(), "server"), Issue: k.Issue, Logger: c.Logger,
		KeyType: c.KeyType,
	})
	return k
}

// Run renews the certificate until ctx is canceled.
func (k *Manager) Run(ctx context.Context) error { return k.rotator.Run(ctx) }

// Renew makes Run replace the certificate now.
func (k *Manager) Renew() { k.rotator.Renew(0) }

// Issue issues the server's certificate under the active issuer.
func (k *Manager) Issue(ctx context.Context, key crypto.Signer) (rotate.Issued, error) {
	issuer, err := k.config.Authority.Signing.Issuer()
	if err != nil {
		return rotate.Issued{}, err
	}
	if have, _ := ca.TypeOf(key.Public()); have != k.keyType(issuer) {
		return rotate.Issued{}, wrongKeyType(k.keyType(issuer))
	}
	return k.issueBy(ctx, issuer, key)
}

// keyType returns the key type of the server's certificates under an issuer.
func (k *Manager) keyType(issuer *ca.Issuer) ca.KeyType {
	if t := issuer.SVIDKeyType(); t.PostQuantum() {
		return t
	}
	return cmp.Or(k.config.KeyType, ca.P256)
}

// wrongKeyType makes the rotator of the server's certificate generate a key of this type.
type wrongKeyType ca.KeyType

func (t wrongKeyType) Error() string   { return "the issuer needs a key of type " + string(t) }
func (t wrongKeyType) KeyType() string { return string(t) }

// issueBy issues a server certificate for a key under the given issuer.
func (k *Manager) issueBy(ctx context.Context, issuer *ca.Issuer, key crypto.Signer) (rotate.Issued, error) {
	token, err := issuer.Prepare(ca.ServerProfile(), ca.Request{
		ID: trust.SystemID(issuer.Domain(), "server"), PublicKey: key.Public(), DNSNames: k.config.DNS,
		IPs: k.config.IPs, Requester: audit.Requester{Method: "server certificate"},
	})
	if err != nil {
		return rotate.Issued{}, err
	}
	cert, err := issuer.Issue(ctx, token)
	if err != nil {
		return rotate.Issued{}, err
	}
	leaf, err := x509.ParseCertificate(cert.DER)
	if err != nil {
		return rotate.Issued{}, err
	}
	return rotate.Issued{Chain: append([]*x509.Certificate{leaf}, issuer.Chain()...), Bundle: issuer.Bundle()}, nil
}

// Current returns the certificate with its key, or nil before the first one is issued.
func (k *Manager) Current() *trust.Identity {
	id, _ := k.rotator.Current()
	return id
}

// Leaf returns the current leaf, or nil.
func (k *Manager) Leaf() *x509.Certificate {
	if own := k.Current(); own != nil {
		return own.Leaf()
	}
	return nil
}

// Serial returns the serial number of the current leaf, or "".
func (k *Manager) Serial() string {
	if own := k.Current(); own != nil {
		return own.Serial()
	}
	return ""
}
