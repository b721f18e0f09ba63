package server

import (
	"context"
	"crypto"
	"crypto/x509"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/internal/pki"
	"github.com/chancery-project/chancery/rotate"
	"github.com/chancery-project/chancery/trust"
)

// issueOwn issues the server's certificate under the active issuer.
func (s *core) issueOwn(ctx context.Context, key crypto.Signer) (rotate.Issued, error) {
	issuer, err := s.authority.Issuer()
	if err != nil {
		return rotate.Issued{}, err
	}
	if have, _ := ca.TypeOf(key.Public()); have != issuer.SVIDKeyType() {
		return rotate.Issued{}, wrongKeyType(issuer.SVIDKeyType())
	}
	return s.issueOwnBy(ctx, issuer, key)
}

// wrongKeyType makes the keeper of the server's certificate generate a key of this type.
type wrongKeyType ca.KeyType

func (t wrongKeyType) Error() string   { return "the issuer needs a key of type " + string(t) }
func (t wrongKeyType) KeyType() string { return string(t) }

func (s *core) issueOwnBy(ctx context.Context, issuer *ca.Issuer, key crypto.Signer) (rotate.Issued, error) {
	token, err := issuer.Prepare(ca.ServerProfile(), ca.Request{
		ID: trust.SystemID(issuer.Domain(), "server"), PublicKey: key.Public(), DNSNames: s.settings.dns,
		IPs:       s.settings.ips,
		Requester: audit.Requester{Method: "server certificate"},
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

func (s *core) own() *trust.Identity {
	id, _ := s.keeper.Current()
	return id
}

func (s *core) ownLeaf() *x509.Certificate {
	if own := s.own(); own != nil {
		return own.Leaf()
	}
	return nil
}

func (s *core) ownSerial() string {
	if own := s.own(); own != nil {
		return own.Serial()
	}
	return ""
}

const (
	outgoingTimeout = 3 * time.Second // less than clients wait for a handshake
	outgoingRetry   = time.Minute
)

// outgoingCertificate is the server's second certificate, under the root that a rotation replaces.
type outgoingCertificate struct {
	mu    sync.Mutex
	root  string
	id    *trust.Identity
	renew time.Time
}

// outgoing returns the server's certificate under the old root from the activation of a new root until the old one is
// retired, and otherwise nil. It is issued on demand, during a handshake.
func (s *Server) outgoing() *trust.Identity {
	root := s.authority.OutgoingRoot()
	if root == "" {
		return nil
	}
	c := &s.outgoingCert
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	if c.root != root {
		c.root, c.id, c.renew = root, nil, now
	}
	if c.id != nil {
		if revoked, _ := s.distributor.Revoked().Serial(c.id.Leaf().SerialNumber); revoked ||
			!pki.Current(c.id.Leaf(), now) {
			c.id, c.renew = nil, now
		}
	}
	if now.Before(c.renew) {
		return c.id
	}
	id, err := s.issueOutgoing()
	if err != nil {
		s.logger.Warn("cannot issue a server certificate under the old root; clients need the new root to connect",
			"root", root, "reason", err.Error())
		c.renew = now.Add(outgoingRetry)
		return c.id
	}
	c.id, c.renew = id, now.Add(id.NotAfter().Sub(now)/2)
	return id
}

func (s *Server) issueOutgoing() (*trust.Identity, error) {
	ctx, cancel := context.WithTimeout(context.Background(), outgoingTimeout)
	defer cancel()
	issuer, err := s.authority.OutgoingIssuer(ctx)
	if err != nil {
		return nil, err
	}
	return s.issueIdentity(ctx, issuer)
}

// issueIdentity issues a further certificate for the server, with a key of its own.
func (s *Server) issueIdentity(ctx context.Context, issuer *ca.Issuer) (*trust.Identity, error) {
	key, err := ca.GenerateKey(issuer.SVIDKeyType())
	if err != nil {
		return nil, err
	}
	got, err := s.issueOwnBy(ctx, issuer, key)
	if err != nil {
		return nil, err
	}
	return trust.NewIdentity(trust.SystemID(issuer.Domain(), "server"), got.Chain, key, got.Bundle, time.Now())
}
