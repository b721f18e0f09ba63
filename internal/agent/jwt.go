package agent

import (
	"context"
	"log/slog"

	"github.com/chancery-project/chancery/csr/client"
	"github.com/chancery-project/chancery/internal/agent/jwtsvid"
)

// EnableJWT makes the keepers of this config serve JWT-SVIDs. file stores the JWT bundles, and may be empty.
// Client.Anchor and Logger must be set.
func (c *KeeperConfig) EnableJWT(cache *jwtsvid.Cache, file string) {
	bundles := jwtsvid.OpenBundles(file, c.Client.Anchor.Key, c.Logger)
	c.jwt, c.Client.JWT = &jwtsvid.Config{Cache: cache, Bundles: bundles}, bundles
}

// jwtSource returns the source of an identity's tokens until ctx is canceled, or nil without EnableJWT.
func (c *KeeperConfig) jwtSource(
	ctx context.Context, id jwtsvid.Identity, signer *client.Client, logger *slog.Logger,
) *jwtsvid.Source {
	if c.jwt == nil {
		return nil
	}
	return c.jwt.NewSource(ctx, id, signer, logger)
}
