package csr

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/trust"
)

// MintJWT signs a JWT-SVID for an admin, whom the caller has authorized and recorded. The token lasts at most ttl.
// Errors are gRPC statuses.
func (s *Service) MintJWT(
	ctx context.Context, keys JWTKeySource, id trust.ID, audiences []string, ttl time.Duration,
) (*chanceryv1.SignJWTResponse, error) {
	if err := cmp.Or(checkAudiences(audiences), keys.Await(ctx)); err != nil {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	// Take the time before the key is read, so that no token outlives the key's retirement by more than its TTL.
	now := time.Now()
	key, err := keys.Active()
	if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	key = new(*key) // a copy, whose TTL may only shrink
	key.TTL = min(key.TTL, ttl)
	if source, ok := keys.(audienceLifetimes); ok {
		key.TTL = min(key.TTL, source.Lifetime(audiences, ttl))
	}
	token, d := s.jwts.sign(key, caller{Caller: Caller{Method: "svid mint"}}, id, audiences, now)
	if d != nil {
		return nil, status.Error(d.Code, d.Detail)
	}
	return token, nil
}
