package csr

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-jose/go-jose/v4"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

// Reasons of denials of JWT-SVIDs.
const (
	ReasonJWTDisabled = "JWT_NOT_ENABLED"  // the server's config has no group jwt
	ReasonAudience    = "AUDIENCE_INVALID" // no audience, an empty one, too many or too long
)

const (
	apiJWT           = "jwt"
	maxAudiences     = 16
	maxAudienceBytes = 1024
)

// ErrJWTDisabled means that the server is not configured to sign JWT-SVIDs.
var ErrJWTDisabled = errors.New(
	"JWT-SVIDs are not enabled; set jwt.enabled=true in the chart, or add `jwt: {}` to the server's config and restart it")

// JWTKey is the key that signs JWT-SVIDs, with the terms of its tokens.
type JWTKey struct {
	ID     string
	Signer jose.Signer
	TTL    time.Duration
	Issuer string // the claim iss; empty for none
}

// JWTKeySource supplies the active JWT key.
type JWTKeySource interface {
	// Await waits briefly if a key is about to become active. It returns ErrJWTDisabled if none ever will.
	Await(ctx context.Context) error
	// Active returns the key, or why nothing can be signed now. It does not block.
	Active() (*JWTKey, error)
}

// audienceLifetimes is implemented by a JWTKeySource whose tokens' lifetimes depend on their audiences. The TTL of its
// JWTKey is then the longest of those lifetimes.
type audienceLifetimes interface {
	// Lifetime returns the lifetime of a token for these audiences. chosen is the lifetime that a registration or an
	// admin has set, if any.
	Lifetime(audiences []string, chosen time.Duration) time.Duration
}

// JWTService describes chancery.v1.JWTIssuance, for NewServer.
func (s *Service) JWTService(keys JWTKeySource) *grpc.ServiceDesc {
	handle := func(ctx context.Context, read func(proto.Message) error) (proto.Message, error) {
		if err := s.router.redirect(ctx); err != nil {
			return nil, err
		}
		start := time.Now()
		var c caller
		call, d := s.issuers.enter()
		if d == nil {
			defer call.Leave()
			c, d = s.authenticator.authenticateUnrevoked(ctx)
		}
		r := new(chanceryv1.SignJWTRequest)
		var resp *chanceryv1.SignJWTResponse
		if d == nil {
			if err := read(r); err != nil {
				return nil, err
			}
			resp, d = s.issueJWT(ctx, call, c, keys, r)
		}
		return resp, s.outcomes.finish(apiJWT, c, r.GetSpiffeId(), d, start)
	}
	desc := &chanceryv1.JWTIssuance_ServiceDesc
	return &grpc.ServiceDesc{
		ServiceName: desc.ServiceName, Metadata: desc.Metadata, HandlerType: (*any)(nil),
		Streams: []grpc.StreamDesc{method("SignJWT", handle)},
	}
}

// issueJWT authorizes the request of an authenticated caller as issue does for a certificate, and signs the token.
func (s *Service) issueJWT(
	ctx context.Context, call *IssuerCall, c caller, keys JWTKeySource, r *chanceryv1.SignJWTRequest,
) (*chanceryv1.SignJWTResponse, *Denial) {
	if err := checkAudiences(r.GetAudiences()); err != nil {
		return nil, &Denial{Code: codes.InvalidArgument, Reason: ReasonAudience, Detail: err.Error()}
	}
	if err := keys.Await(ctx); err != nil {
		return nil, &Denial{Code: codes.FailedPrecondition, Reason: ReasonJWTDisabled, Detail: err.Error()}
	}
	if d := s.admitter.admit(ctx, c); d != nil {
		return nil, d
	}
	defer s.admitter.release()
	g, d := s.grantor.identity(ctx, call, c, certRequest{
		identity: r.GetSpiffeId(), api: apiNative, pod: r.GetPodUid(), registration: r.GetRegistration(),
	})
	if d == nil {
		d = s.validity.stillAllowed(g.id, c)
	}
	if d != nil {
		return nil, d
	}
	now := time.Now() // before the key is read, so that no token outlives the key's retirement by more than its TTL
	key, err := keys.Active()
	if err != nil {
		return nil, notReady(err)
	}
	// Adjust the TTL in a copy. It may only shrink, because a retired key stays published for just that long.
	key = new(*key)
	if source, ok := keys.(audienceLifetimes); ok {
		key.TTL = min(key.TTL, source.Lifetime(r.GetAudiences(), g.terms.JWTTTL))
	}
	if ttl := g.terms.JWTTTL; ttl > 0 {
		key.TTL = min(key.TTL, ttl)
	}
	return s.jwts.sign(key, c, g.id, r.GetAudiences(), now)
}

func checkAudiences(all []string) error {
	if n := len(all); n < 1 || n > maxAudiences {
		return fmt.Errorf("the request has %d audiences; send 1 to %d", n, maxAudiences)
	}
	for i, a := range all {
		if a == "" || len(a) > maxAudienceBytes {
			return fmt.Errorf("audience %d has %d bytes; expected 1 to %d", i+1, len(a), maxAudienceBytes)
		}
	}
	return nil
}
