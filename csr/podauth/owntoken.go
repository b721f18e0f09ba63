package podauth

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/infile"
)

const ownTokenPoll = time.Minute

// LacksSigningKey reports whether the cluster signs tokens with a key that its key set lacks, as EKS does, while
// TokenReview is off. No pod can then authenticate. Only a server that runs in the cluster can tell, from its own token.
func (c *Cluster) LacksSigningKey() bool { return c.lacksSigningKey.Load() }

// checkOwnToken maintains LacksSigningKey until ctx is canceled.
func (c *Cluster) checkOwnToken(ctx context.Context, file string) {
	for {
		pause := time.Second
		if c.tokens.Ready() == nil {
			pause = ownTokenPoll
			lacks := c.hasUnknownKey(ctx, file)
			if was := c.lacksSigningKey.Swap(lacks); lacks && !was {
				c.log.Warn("the cluster's key set lacks the key of this server's own token, so pods cannot " +
					"authenticate; set tokenReview to fallback")
			}
		}
		if !clock.Sleep(ctx, pause) {
			return
		}
	}
}

// hasUnknownKey reports whether the token in a file is signed by a key that the cluster's key set lacks. The server's
// own token is for another audience, so it never verifies. But Verify looks up the key first, so the reason of the
// denial shows whether the key is known.
func (c *Cluster) hasUnknownKey(ctx context.Context, file string) bool {
	token, err := infile.Read(file, 64<<10)
	if err != nil {
		return false // the API client reports an unreadable token
	}
	_, err = c.tokens.Verify(ctx, strings.TrimSpace(string(token)), time.Now())
	denial, ok := errors.AsType[*csr.Denial](err)
	return ok && denial.Reason == csr.ReasonTokenKey
}
