// Package crls makes a go-spiffe program reject revoked peers. The Workload API sends revocation lists (CRLs) with each
// SVID, but go-spiffe drops them. Copy this file into your program.
package crls

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"sync/atomic"

	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"google.golang.org/grpc"
)

// Lists holds the agent's latest CRLs. The zero value is ready for use.
type Lists struct {
	revoked atomic.Pointer[map[certificate]bool]
}

type certificate struct{ issuer, serial string }

// Intercept is a gRPC stream interceptor for the connection to the agent.
func (l *Lists) Intercept(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
	next grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
	inner, err := next(ctx, desc, conn, method, options...)
	return stream{inner, l}, err
}

type stream struct {
	grpc.ClientStream
	lists *Lists
}

// RecvMsg implements grpc.ClientStream. It trusts the agent's CRLs as go-spiffe trusts its roots.
func (s stream) RecvMsg(message any) error {
	err := s.ClientStream.RecvMsg(message)
	response, ok := message.(*workload.X509SVIDResponse)
	if err != nil || !ok {
		return err
	}
	revoked := map[certificate]bool{}
	for _, der := range response.GetCrl() {
		list, err := x509.ParseRevocationList(der)
		if err != nil {
			return fmt.Errorf("parsing the agent's CRL: %w", err)
		}
		issuer := string(list.RawIssuer)
		for _, entry := range list.RevokedCertificateEntries {
			revoked[certificate{issuer, entry.SerialNumber.String()}] = true
		}
	}
	s.lists.revoked.Store(&revoked)
	return nil
}

// Check is a tls.Config's VerifyConnection, which also runs for a resumed session. It accepts a peer whose CA has no
// CRL, such as one of a federated trust domain.
func (l *Lists) Check(state tls.ConnectionState) error {
	revoked := l.revoked.Load()
	for _, c := range state.PeerCertificates {
		if revoked != nil && (*revoked)[certificate{string(c.RawIssuer), c.SerialNumber.String()}] {
			return fmt.Errorf("the peer's certificate %x is revoked", c.SerialNumber)
		}
	}
	return nil
}
