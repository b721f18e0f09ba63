// Package mtls provides mutual TLS for Go workloads with SPIFFE identities: client and server configurations, peer
// authorization, and the closing of connections whose peer is no longer trusted.
//
// Peers are verified at every handshake, including resumed ones, and again while the connection lasts. A connection is
// closed when the peer's certificate expires or is revoked, or its root leaves the bundle. Bundles are looked up each
// time, so a rotation or a new federation needs no new configuration. An authorizer is required, and one that lists
// nobody admits nobody.
//
// The caller supplies identities and bundles. Only Dial opens sockets.
package mtls

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust"
)

// Config configures an Endpoint.
type Config struct {
	// Own returns the current SVID, or nil if there is none.
	Own func() *trust.Identity

	// Bundles returns the bundle of a trust domain, or nil if it is not trusted. An ID is verified only against its own
	// trust domain's roots.
	Bundles func(trust.Domain) *trust.Bundle

	// Authorize decides which peers are allowed.
	Authorize Authorizer

	// Every is the interval for rechecking open connections, in addition to peer expiry and Recheck. Default 30 s.
	Every time.Duration

	// Closed is called with the reason for each connection that is closed. It must not block. Optional.
	Closed func(peer trust.ID, remote net.Addr, why error)
}

// Endpoint is a workload as a party of mutual TLS.
type Endpoint struct {
	config Config

	mu    sync.Mutex // guards conns, and the fields of each conn that describe its peer
	conns map[*conn]struct{}
}

// New returns an endpoint.
func New(c Config) (*Endpoint, error) {
	switch {
	case c.Own == nil:
		return nil, errors.New("mtls: Own is not set; it must provide the local SVID")
	case c.Bundles == nil:
		return nil, errors.New("mtls: Bundles is not set; it must provide the trust bundles")
	case c.Authorize == nil:
		return nil, errors.New("mtls: Authorize is not set; use Anyone to allow every peer from a trusted domain")
	case c.Every < 0:
		return nil, fmt.Errorf("mtls: Every is %s; it must be positive", c.Every)
	case c.Every == 0:
		c.Every = 30 * time.Second
	}
	return &Endpoint{config: c, conns: map[*conn]struct{}{}}, nil
}

// verify checks a peer's chain for its role, and returns when the result expires.
func (e *Endpoint) verify(chain []*x509.Certificate, role x509.ExtKeyUsage) (trust.ID, time.Time, error) {
	id, paths, err := trust.Verify(chain, e.config.Bundles, time.Now())
	if err != nil {
		return trust.ID{}, time.Time{}, err
	}
	if !trust.ForTLS(chain[0], role) {
		return trust.ID{}, time.Time{}, fmt.Errorf(
			"certificate of %s is invalid for this role (extended key usage lacks %s)", id, role.OID())
	}
	if err := e.config.Authorize(id); err != nil {
		return trust.ID{}, time.Time{}, err
	}
	return id, latestExpiry(paths), nil
}

// latestExpiry returns the latest expiry among the paths, each of which expires with its earliest certificate.
func latestExpiry(paths [][]*x509.Certificate) time.Time {
	var last time.Time
	for _, path := range paths {
		first := path[0].NotAfter
		for _, c := range path[1:] {
			first = clock.Earlier(first, c.NotAfter)
		}
		last = clock.Later(last, first)
	}
	return last
}

// ClientTLS returns a client configuration for TLS 1.3 or later. Host names are not verified. Callers may set
// ServerName for routing and ClientSessionCache for resumption.
func (e *Endpoint) ClientTLS() *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		InsecureSkipVerify: true, // replaced by VerifyConnection, which knows SPIFFE IDs, and also runs when a session is resumed
		VerifyConnection: func(cs tls.ConnectionState) error {
			if _, _, err := e.verify(cs.PeerCertificates, x509.ExtKeyUsageServerAuth); err != nil {
				return fmt.Errorf("verifying server: %w", err)
			}
			return nil
		},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return e.certificate() },
	}
}

// ServerTLS returns a server configuration for TLS 1.3 or later. Set NextProtos and session ticket keys on the returned
// value, not on a copy. Connections from Listener are watched.
func (e *Endpoint) ServerTLS() *tls.Config {
	c := &tls.Config{
		MinVersion: tls.VersionTLS13,
		ClientAuth: tls.RequireAnyClientCert,
		VerifyConnection: func(cs tls.ConnectionState) error {
			if _, _, err := e.verify(cs.PeerCertificates, x509.ExtKeyUsageClientAuth); err != nil {
				return fmt.Errorf("verifying client: %w", err)
			}
			return nil
		},
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return e.certificate() },
	}
	// Ignore the ticket of a peer that no longer verifies, which forces a full handshake. If it were rejected after
	// resumption, a client that has since renewed would keep retrying the same ticket.
	c.WrapSession = func(cs tls.ConnectionState, s *tls.SessionState) ([]byte, error) {
		s.Extra = append(s.Extra, append([]byte(ticketPrefix), trust.ConcatDER(cs.PeerCertificates)...))
		return c.EncryptTicket(cs, s)
	}
	c.UnwrapSession = func(ticket []byte, cs tls.ConnectionState) (*tls.SessionState, error) {
		s, err := c.DecryptTicket(ticket, cs)
		if err != nil || s == nil {
			return nil, nil // not one of ours
		}
		if _, _, err := e.verify(ticketChain(s), x509.ExtKeyUsageClientAuth); err != nil {
			return nil, nil
		}
		return s, nil
	}
	c.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if watched, ok := hello.Conn.(*conn); ok && watched.endpoint == e {
			return watched.watching(c, x509.ExtKeyUsageClientAuth), nil
		}
		return nil, nil
	}
	return c
}

// ticketPrefix marks this package's data in a session ticket: the peer's chain, which crypto/tls does not expose.
const ticketPrefix = "chancery peer v1\n"

// ticketChain returns the peer's chain that WrapSession has stored in a session, or nil.
func ticketChain(s *tls.SessionState) []*x509.Certificate {
	for _, extra := range s.Extra {
		if len(extra) > len(ticketPrefix) && string(extra[:len(ticketPrefix)]) == ticketPrefix {
			chain, err := x509.ParseCertificates(extra[len(ticketPrefix):])
			if err == nil {
				return chain
			}
		}
	}
	return nil // which does not verify
}

// certificate returns the current SVID for a handshake.
func (e *Endpoint) certificate() (*tls.Certificate, error) {
	own := e.config.Own()
	if own == nil {
		return nil, errors.New("mtls: no SVID available yet")
	}
	return own.TLSCertificate(), nil
}

// Peer returns the ID that a connection's peer presented.
func Peer(cs tls.ConnectionState) (trust.ID, error) {
	if len(cs.PeerCertificates) == 0 {
		return trust.ID{}, errors.New("mtls: peer presented no certificate")
	}
	return trust.LeafID(cs.PeerCertificates[0])
}
