package csr

import (
	"crypto/rand"
	"encoding/json"
	"time"

	"github.com/go-jose/go-jose/v4"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust"
)

// jwtSigner logs and signs the JWT-SVIDs of callers that are already authorized.
type jwtSigner struct {
	log         *audit.Log
	revocations revocation.Source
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

// sign records a token in the audit log, and then signs it.
func (s jwtSigner) sign(
	key *JWTKey, c caller, id trust.ID, audiences []string, now time.Time,
) (*chanceryv1.SignJWTResponse, *Denial) {
	expires := time.Unix(now.Add(key.TTL).Unix(), 0).UTC()
	issued := now
	// Agents refuse a token that is dated before its identity's restore, which another server's clock may have dated.
	if restored := s.revocations.Revoked().Restored(id); !clock.Future(restored, now) && restored.Before(expires) {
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
