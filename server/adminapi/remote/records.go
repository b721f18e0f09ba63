package remote

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/notice"
	"github.com/chancery-project/chancery/trust"
)

// This file records admin certificates in the authority document. A recorded certificate keeps its role even when its
// chain no longer verifies. The thief of a CA key can forge an admin's certificate until the key is tainted, so a
// caller that has only a valid chain must not cause a record.

// mayRecord reports whether the caller proved more than a chain: it is on the admin socket, has a Kubernetes session,
// or shows a recorded certificate.
func (s *Service) mayRecord(ctx context.Context) bool {
	caller, ok := access.CallerOf(ctx)
	// A caller whose name is not a SPIFFE ID did not authenticate with a certificate.
	if _, err := trust.ParseID(caller.Name); err != nil {
		return ok
	}
	chain := peerChain(ctx)
	if len(chain) == 0 {
		return false
	}
	recorded, _ := s.config.SVIDs.recorded(chain[0])
	return recorded
}

// keep records a new certificate in the authority document, or returns why it does not.
func (s *Service) keep(ctx context.Context, leaf *x509.Certificate) error {
	state := s.config.Authority.Replica
	if !s.mayRecord(ctx) {
		return errors.New("your own certificate is not recorded; create it on the admin socket instead")
	}
	now := time.Now()
	return state.Change(ctx, func(next *document.Document) error {
		own := next.State(s.config.SVIDs.Domain)
		return own.AdminCertificates.Record(own.Authorities, own.Revocations, leaf, now, state.Clock().Earliest(now))
	})
}

// keepOrTell records a certificate that is useful without a record too. If that fails, it only sends the caller a
// notice.
func (s *Service) keepOrTell(ctx context.Context, leaf *x509.Certificate) {
	if err := s.keep(ctx, leaf); err != nil {
		notice.Send(ctx, fmt.Sprintf("The certificate is not recorded, so it stops working when its root is tainted "+
			"or removed: %s.", err))
	}
}

// recorded reports whether a certificate is recorded, and whether it is revoked.
func (s *SVIDs) recorded(leaf *x509.Certificate) (recorded, revoked bool) {
	state := s.Document().OrEmpty(s.Domain)
	return state.AdminCertificates.Find(state.Revocations, leaf)
}

// lasting returns the recorded certificates. They still work after a rotation that their holders have missed: the
// server knows the holder by the record, and the holder knows the server by the CA pin.
func (s *SVIDs) lasting() []document.AdminCertificate {
	return s.Document().Of(s.Domain).AdminCertificates
}
