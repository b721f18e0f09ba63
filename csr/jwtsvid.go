package csr

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/go-jose/go-jose/v4"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust"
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
		if err := s.redirect(ctx); err != nil {
			return nil, err
		}
		start := time.Now()
		call, c, d := s.enterAndAuthenticate(ctx)
		defer call.Leave()
		r := new(chanceryv1.SignJWTRequest)
		var resp *chanceryv1.SignJWTResponse
		if d == nil {
			if err := read(r); err != nil {
				return nil, err
			}
			resp, d = s.issueJWT(ctx, call, c, keys, r)
		}
		return resp, s.finish(apiJWT, c, r.GetSpiffeId(), d, start)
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
	if d := s.admit(ctx, c); d != nil {
		return nil, d
	}
	defer s.admission.Release()
	g, d := s.identity(ctx, call, c, certRequest{
		identity: r.GetSpiffeId(), api: apiNative, pod: r.GetPodUid(), registration: r.GetRegistration(),
	})
	if d == nil {
		d = s.stillAllowed(g.id, c)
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
	return s.signJWT(key, c, g.id, r.GetAudiences(), now)
}

// jwtClaims is the payload of a JWT-SVID.
type jwtClaims struct {
	Issuer    string   `json:"iss,omitempty"`
	Subject   string   `json:"sub"`
	Audiences []string `json:"aud"`
	Expires   int64    `json:"exp"`
	IssuedAt  int64    `json:"iat"`
	ID        string   `json:"jti"`
}

// signJWT records a token in the audit log, and then signs it.
func (s *Service) signJWT(
	key *JWTKey, c caller, id trust.ID, audiences []string, now time.Time,
) (*chanceryv1.SignJWTResponse, *Denial) {
	expires := time.Unix(now.Add(key.TTL).Unix(), 0).UTC()
	issued := now
	// Agents refuse a token that is dated before its identity's restore, which another server's clock may have dated.
	if restored := s.distributor.Revoked().Restored(id); !clock.Future(restored, now) && restored.Before(expires) {
		issued = clock.Later(now, restored)
	}
	claims := jwtClaims{key.Issuer, id.String(), audiences, expires.Unix(), issued.Unix(), rand.Text()}
	if err := s.log.Append(audit.Record{
		Event: audit.JWT, SPIFFEID: claims.Subject, NotAfter: &expires, Requester: c.requester(),
		Audiences: audiences, TokenID: claims.ID, KeyID: key.ID,
	}); err != nil {
		return nil, notReady(err)
	}
	token, err := claims.sign(key.Signer)
	if err != nil {
		return nil, &Denial{Code: codes.Internal, Reason: ReasonInternal, Detail: "signing a JWT-SVID: " + err.Error()}
	}
	return &chanceryv1.SignJWTResponse{
		Token: token, SpiffeId: claims.Subject, KeyId: key.ID, Expires: timestamppb.New(expires),
	}, nil
}

func (c *jwtClaims) sign(by jose.Signer) (string, error) {
	payload, err := json.Marshal(c)
	if err != nil {
		return "", err
	}
	signed, err := by.Sign(payload)
	if err != nil {
		return "", err
	}
	return signed.CompactSerialize()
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
