package podauth

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/infile"
)

const ownTokenPoll = time.Minute

// ownTokenCheck verifies the server's own token from time to time, to find out whether the cluster's key set has the
// key that signs the tokens of pods.
type ownTokenCheck struct {
	tokens *satoken.Verifier
	log    *slog.Logger

	lacksSigningKey atomic.Bool
}

// run maintains lacksSigningKey until ctx is canceled.
func (c *ownTokenCheck) run(ctx context.Context, file string) {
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
func (c *ownTokenCheck) hasUnknownKey(ctx context.Context, file string) bool {
	token, err := infile.Read(file, 64<<10)
	if err != nil {
		return false // the API client reports an unreadable token
	}
	_, err = c.tokens.Verify(ctx, strings.TrimSpace(string(token)), time.Now())
	denial, ok := errors.AsType[*csr.Denial](err)
	return ok && denial.Reason == csr.ReasonTokenKey
}
