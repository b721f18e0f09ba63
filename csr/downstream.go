package csr

import (
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// maxIssuerCSR limits a CSR in DER. One with an ML-DSA-87 key is under 8 kB.
const maxIssuerCSR = 16 << 10

// parentService is the gRPC service of FollowService. The handler that is passed to FollowService defines its messages.
const parentService = "chancery.v1.Parent"

// DownstreamGrant limits the issuer certificates of one downstream CA.
type DownstreamGrant struct {
	MaxLifetime time.Duration
	PathLen     int // how many CAs may be below its issuer
}

// DownstreamConfig lists the downstream CAs and the root that signs for them.
type DownstreamConfig struct {
	Domain trust.Domain
	Grants map[trust.ID]DownstreamGrant // identities in Domain
	Signer IssuerSigner
	// Joined verifies the servers that need no entry in Grants. It may be nil.
	Joined JoinedServers
}

// IssuerSigner signs the issuers of downstream CAs. The argument root is the ID of the root to sign under, or "" for
// the active one. Errors may be of type *Denial.
type IssuerSigner interface {
	// DomainOf returns the trust domain of a root.
	DomainOf(root string) (trust.Domain, error)
	// SignIssuer returns the chain of the new issuer.
	SignIssuer(
		ctx context.Context, root string, pub crypto.PublicKey, terms ca.IssuerTerms, who audit.Requester,
	) ([]*x509.Certificate, error)
}

// DownstreamService returns the chancery.v1.Issuers service for NewServer. It signs issuer certificates for other
// servers of the trust domain, and authenticates callers through s.
//
// A caller must be listed in the config or have joined, and present a token: an issuer outlives its caller and can sign
// any identity. Path length and maximum lifetime come from its grant. Only the key of the CSR is used.
func DownstreamService(s *Service, c DownstreamConfig) *grpc.ServiceDesc {
	return c.acceptJoined(&grpc.ServiceDesc{
		ServiceName: chanceryv1.Issuers_ServiceDesc.ServiceName, Metadata: chanceryv1.Issuers_ServiceDesc.Metadata,
		HandlerType: (*any)(nil), Streams: []grpc.StreamDesc{s.Method("issuers", "SignIssuer", c.sign)},
	})
}

// FollowService returns the stream by which downstream servers follow this one, for NewServer. It accepts the same
// callers as DownstreamService. The handler's context is canceled when the credential expires, the identity is revoked,
// the replica is cut off or the server stops.
func FollowService(
	s *Service, c DownstreamConfig, handle func(context.Context, Caller, grpc.ServerStream) error,
) *grpc.ServiceDesc {
	check := func(who caller) *Denial {
		if _, d := c.grant(who.Caller); d != nil {
			return d
		}
		return s.validity.notRevoked(who.ID, nil)
	}
	return c.acceptJoined(s.streams.describe("issuers", parentService, "Follow", check, handle))
}

// grant authorizes a downstream CA, and returns the limits of its issuers. A server that has joined with a join token
// needs no entry in Grants.
func (c DownstreamConfig) grant(who Caller) (DownstreamGrant, *Denial) {
	grant, ok := c.Grants[who.ID.WithDomain(c.Domain)] // a migration does not change the caller's grant
	switch {
	case who.Method == MethodJoined:
		grant = DownstreamGrant{MaxLifetime: c.Joined.MaxLifetime(who.Cluster)}
		if grant.MaxLifetime <= 0 {
			return grant, denied(codes.PermissionDenied, ReasonIdentity, "cluster %s has been removed", who.Cluster)
		}
	case !ok:
		return grant, denied(codes.PermissionDenied, ReasonIdentity,
			"%s may not request an issuer certificate: it is not listed under issuers in the server's config", who.ID)
	case who.Method != MethodToken:
		return grant, denied(codes.PermissionDenied, ReasonNoCredential,
			"%s must authenticate with a token to request an issuer certificate", who.ID)
	case who.TokenExpired: // an outage does not justify a CA certificate
		return grant, denied(codes.Unauthenticated, ReasonTokenExpired,
			"%s needs an unexpired token to request an issuer certificate", who.ID)
	}
	return grant, nil
}

// sign handles a call of SignIssuer.
func (c DownstreamConfig) sign(ctx context.Context, call Call) (proto.Message, *Denial) {
	grant, d := c.grant(call.Caller)
	if d != nil {
		return nil, d
	}
	r := new(chanceryv1.SignIssuerRequest)
	if d := call.Read(r); d != nil {
		return nil, d
	}
	ttl, d := issuerLifetime(r, grant)
	if d != nil {
		return nil, d
	}
	td, err := c.Signer.DomainOf(r.GetRoot())
	if err != nil {
		return nil, asDenial(err)
	}
	pub, err := parseIssuerCSR(r.GetCsr(), td)
	if err != nil {
		return nil, denied(codes.InvalidArgument, ReasonCSR, "%v", err)
	}
	terms := ca.IssuerTerms{TTL: ttl, PathLen: grant.PathLen}
	chain, err := c.Signer.SignIssuer(ctx, r.GetRoot(), pub, terms, call.Requester)
	switch refusal, refused := errors.AsType[*Denial](err); {
	case refused:
		return nil, refusal
	case errors.Is(err, ca.ErrKey):
		return nil, badCSR("%v", err)
	case errors.Is(err, ca.ErrNotReady):
		return nil, notReady(err)
	case err != nil:
		return nil, denied(codes.Internal, ReasonInternal, "%v", err)
	}
	return &chanceryv1.SignIssuerResponse{Chain: pki.DER(chain)}, nil
}

// issuerLifetime clamps the requested lifetime to the grant. An overflowing value is an error.
func issuerLifetime(r *chanceryv1.SignIssuerRequest, g DownstreamGrant) (time.Duration, *Denial) {
	asked, d := lifetimeOf(r.GetLifetime())
	if d != nil {
		return 0, d
	}
	if asked > 0 && asked < g.MaxLifetime {
		return max(asked, ca.MinTTL), nil
	}
	return g.MaxLifetime, nil
}

// parseIssuerCSR returns the key of a request after verifying proof of possession. The subject is ignored, because the
// signing CA names issuers.
func parseIssuerCSR(der []byte, td trust.Domain) (crypto.PublicKey, error) {
	if len(der) == 0 || len(der) > maxIssuerCSR {
		return nil, fmt.Errorf("the CSR has %d bytes of DER; expected 1 to %d", len(der), maxIssuerCSR)
	}
	req, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return nil, fmt.Errorf("cannot parse the CSR: %w", err)
	}
	if _, err := ca.TypeOf(req.PublicKey); err != nil {
		return nil, fmt.Errorf("the CSR's key: %w", err)
	}
	if err := pki.CheckRequestSignature(req); err != nil {
		return nil, fmt.Errorf("the CSR's signature does not prove possession of its key: %w", err)
	}
	otherNames := len(req.DNSNames)+len(req.EmailAddresses)+len(req.IPAddresses) > 0
	otherURIs := len(req.URIs) > 1 || (len(req.URIs) == 1 && req.URIs[0].String() != td.URI())
	if otherNames || otherURIs {
		return nil, fmt.Errorf("the CSR requests other names; an issuer of this trust domain may have only the URI %s",
			td.URI())
	}
	return req.PublicKey, nil
}
