package csr

import (
	"context"
	"crypto/x509"
	"strings"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

// callCredentials holds the credentials that a call presents.
type callCredentials struct {
	token   string
	cluster string // metadata clusterid; empty if absent
	certs   []*x509.Certificate
	remote  string

	downstream bool // the call is one of DownstreamService or FollowService
}

// remoteOf returns the network address of the client, or "".
func remoteOf(ctx context.Context) string {
	if p, ok := peer.FromContext(ctx); ok {
		return p.Addr.String()
	}
	return ""
}

// peerCertificates returns the client's chain, which is not verified yet.
func peerCertificates(ctx context.Context) []*x509.Certificate {
	if p, ok := peer.FromContext(ctx); ok {
		if info, ok := p.AuthInfo.(credentials.TLSInfo); ok {
			return info.State.PeerCertificates
		}
	}
	return nil
}

func readCredentials(ctx context.Context) (callCredentials, *Denial) {
	c := callCredentials{remote: remoteOf(ctx), certs: peerCertificates(ctx)}
	if v := metadata.ValueFromIncomingContext(ctx, "authorization"); len(v) > 1 {
		return c, unauthenticated(ReasonTokenMalformed, "got %d authorization headers; send one", len(v))
	} else if len(v) == 1 {
		scheme, token, ok := strings.Cut(v[0], " ")
		if !ok || !strings.EqualFold(scheme, "Bearer") || token == "" {
			return c, unauthenticated(ReasonTokenMalformed, "the authorization header is not of the form: Bearer TOKEN")
		}
		c.token = token
	}
	if v := metadata.ValueFromIncomingContext(ctx, "clusterid"); len(v) > 1 {
		return c, unauthenticated(ReasonCluster, "got %d clusterid headers; send one", len(v))
	} else if len(v) == 1 {
		c.cluster = v[0]
	}
	return c, nil
}
