package broker

import (
	"crypto/x509"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/trust"
)

// issuers holds the issuers of this CA that the agent has seen on its own SVID and on those of brokers. A broker gets
// its certificate from this agent, so no other issuer needs to be known. The zero value is empty.
type issuers struct {
	mu    sync.Mutex
	known []*x509.Certificate
}

// add remembers the issuers of SVIDs from the server, until they expire.
func (s *issuers) add(svids ...*trust.Identity) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	s.known = slices.DeleteFunc(s.known, func(c *x509.Certificate) bool { return now.After(c.NotAfter) })
	for _, svid := range svids {
		// The chain has no root, and a plugged-in root may sign leaves itself.
		for _, c := range slices.Concat(svid.Chain[1:], svid.Bundle.All()) {
			if string(c.RawSubject) == string(svid.Leaf().RawIssuer) && !slices.ContainsFunc(s.known, c.Equal) &&
				svid.Leaf().CheckSignatureFrom(c) == nil {
				s.known = append(s.known, c)
			}
		}
	}
}

// issued reports whether one of the issuers signed a certificate.
func (s *issuers) issued(leaf *x509.Certificate) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.known, func(c *x509.Certificate) bool { return leaf.CheckSignatureFrom(c) == nil })
}

// closeDelay lets a refusal arrive before its connection is closed.
const closeDelay = time.Second

// checkIssuer refuses a certificate that another CA issued under a shared root. It closes the connection, so that a
// broker with a certificate from before the agent's start presents its current one.
func (s *Server) checkIssuer(conn connection, c *caller, own *trust.Identity) error {
	if conn.ownIssuer.Load() {
		return nil
	}
	view, _ := c.self.Views()
	s.issuers.add(append([]*trust.Identity{own}, view.Identities...)...)
	if !s.issuers.issued(c.leaf) {
		time.AfterFunc(closeDelay, func() { conn.raw.Close() })
		return refuse(ReasonUnauthenticated, "the certificate of %s is not from an issuer of this CA; use the SVID "+
			"that this agent serves", c.id)
	}
	conn.ownIssuer.Store(true)
	return nil
}
