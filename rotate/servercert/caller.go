package servercert

import (
	"context"
	"crypto/tls"
	"errors"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// EndorsementHeader is the gRPC metadata in which a server sends its endorsement when it calls another server.
const EndorsementHeader = "chancery-endorsement-bin"

// OfCaller returns the unverified certificates and endorsement of a calling server. TLS has a place only for the
// endorsement of the called side, so the caller's comes in EndorsementHeader.
func OfCaller(ctx context.Context) (endorsement.Peer, error) {
	var info credentials.TLSInfo
	if p, ok := peer.FromContext(ctx); ok {
		info, _ = p.AuthInfo.(credentials.TLSInfo)
	}
	staples := metadata.ValueFromIncomingContext(ctx, EndorsementHeader)
	if len(staples) != 1 || len(info.State.PeerCertificates) == 0 {
		return endorsement.Peer{}, errors.New("the caller needs a server's certificate and its endorsement")
	}
	return endorsement.Peer{Chain: info.State.PeerCertificates, Staple: []byte(staples[0])}, nil
}

// Credentials returns the dial option with which a server calls another over mutual TLS. verify checks the SPIFFE ID
// and the endorsement, in the place of a host name.
func Credentials(own *trust.Identity, verify func(endorsement.Peer) error) grpc.DialOption {
	return grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{*own.TLSCertificate()},
		NextProtos:         endorsement.RequestProtocols("h2", chanceryv1.ALPNFollowsBundle),
		InsecureSkipVerify: true,
		VerifyConnection:   func(cs tls.ConnectionState) error { return verify(endorsement.ServerOf(cs)) },
	}))
}
