package satoken

import (
	"context"
	"io"
	"log/slog"
	"time"

	"github.com/chancery-project/chancery/csr"
)

// Signatures verifies the signatures of any issuer's tokens, and leaves their claims to the caller. It loads the keys
// on demand, so it suits issuers whose tokens are rare. It is safe for concurrent use.
type Signatures struct{ keys keyring }

// NewSignatures returns a verifier for the key set that open returns. Keys older than maxAge are loaded again before
// they are used, and stay in use if that fails.
func NewSignatures(
	open func(context.Context) (io.ReadCloser, error), maxAge time.Duration, log *slog.Logger,
) *Signatures {
	return &Signatures{keyring{open: open, poll: maxAge, log: log}}
}

// Verify returns the payload of a token. Errors are of type *csr.Denial, and never quote the token.
func (s *Signatures) Verify(ctx context.Context, token string) ([]byte, error) {
	if len(token) > maxToken {
		return nil, refuse(csr.ReasonTokenMalformed, "the token is larger than %d bytes", maxToken)
	}
	p, err := parseToken(token)
	if err != nil {
		return nil, err
	}
	if p.jws == nil {
		return nil, refuse(csr.ReasonTokenKey, "the token's algorithm %.40q is not supported", p.alg)
	}
	if time.Since(time.Unix(s.keys.loaded.Load(), 0)) > s.keys.poll {
		_ = s.keys.reloadRateLimited(ctx) // logged; find reports it if the key is missing
	}
	k, err := s.keys.find(ctx, p.kid, p.alg)
	if err != nil {
		return nil, err
	}
	return p.verify(k)
}
