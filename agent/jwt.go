package agent

import (
	"github.com/chancery-project/chancery/agent/jwtsvid"
)

// EnableJWT makes the managers of this config serve JWT-SVIDs. file stores the JWT bundles, and may be empty.
// Client.PinnedTrust and Logger must be set.
func (c *IdentityConfig) EnableJWT(cache *jwtsvid.Cache, file string) {
	bundles := jwtsvid.OpenBundles(file, c.Client.PinnedTrust.Key, c.Logger)
	c.jwt = &jwtsvid.Config{Cache: cache, Bundles: bundles}
	c.Client.JWT = bundles
}
