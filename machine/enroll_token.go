package machine

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/binary"
	"encoding/hex"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/text"
)

const (
	methodJoinToken = rows.MethodJoinToken
	maxTokenTTL     = 30 * 24 * time.Hour
	// secretSize is the length of a join token's secret: the expiry in 8 bytes of Unix seconds, followed by 24 random
	// bytes. Because the secret has the expiry, a token that was pruned is still refused as expired, and not as
	// unknown.
	secretSize = 8 + 24
)

func newSecret(expires time.Time) []byte {
	secret := make([]byte, secretSize)
	binary.BigEndian.PutUint64(secret, uint64(expires.Unix()))
	rand.Read(secret[8:])
	return secret
}

// tokenID returns the public ID and the stored hash of a secret.
func tokenID(secret []byte) (id string, hash []byte) {
	sum := sha256.Sum256(secret)
	return hex.EncodeToString(sum[:6]), sum[:]
}

// byJoinToken verifies a join token.
func (e *Enroller) byJoinToken(ctx context.Context, q *adminv1.EnrollRequest) (*candidate, error) {
	secret := q.GetCredential()
	if len(secret) != secretSize {
		return nil, deny(codes.Unauthenticated, csr.ReasonTokenMalformed, "the credential is not a join token")
	}
	id, hash := tokenID(secret)
	expires := time.Unix(int64(binary.BigEndian.Uint64(secret)), 0)
	find := func(v rows.Reader, now time.Time) (*document.JoinToken, *csr.Denial) {
		if !now.Before(expires) {
			return spentBy(v, id, q.GetKey(), expires)
		}
		if t := rows.JoinTokens.Get(v, id); t != nil && subtle.ConstantTimeCompare(t.Hash, hash) == 1 {
			return t, nil
		}
		return nil, deny(codes.Unauthenticated, csr.ReasonJoinToken, "join token %s does not exist", id)
	}
	t, denial := find(e.state.rows, time.Now())
	if denial != nil && denial.Reason == csr.ReasonJoinToken { // another replica may just have created it
		if err := e.reload.catchUp(ctx); err != nil {
			return nil, err
		}
		t, denial = find(e.state.rows, time.Now())
	}
	if denial != nil {
		return nil, denial
	}
	return &candidate{
		name: t.Name, credential: "join-token=" + id, share: shareOfJoins,
		machine: document.Machine{
			Path: t.Path, Selectors: t.Selectors, Group: t.Group, Method: methodJoinToken, Subject: id,
		},
		check: func(v rows.Reader, now time.Time) (bool, *csr.Denial) {
			t, denial := find(v, now)
			return t != nil && !t.Used.IsZero(), denial
		},
		spend: func(tx *rows.Tx, now time.Time) {
			spent := rows.JoinTokens.Get(tx, id)
			spent.Used = now
			rows.JoinTokens.Put(tx, id, spent)
		},
	}, nil
}

// spentBy handles an expired token. If the token has enrolled this key, that machine has missed the response and is
// retrying, so spentBy returns the token as used. Otherwise it refuses the token.
func spentBy(v rows.Reader, id string, key []byte, expires time.Time) (*document.JoinToken, *csr.Denial) {
	for _, m := range rows.Machines.Find(v, rows.EnrolledBy(id)) {
		if bytes.Equal(m.Value.Key, key) {
			return &document.JoinToken{Name: m.Name, Path: m.Value.Path, Used: m.Value.Enrolled}, nil
		}
	}
	return nil, deny(codes.Unauthenticated, csr.ReasonTokenExpired, "join token %s expired at %s", id,
		text.Time(expires))
}
