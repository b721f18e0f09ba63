// Package garbage forwards to internal/server/garbage.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package garbage

import (
	"context"

	"github.com/chancery-project/chancery/internal/server"
)

// Deprecated: Bound is not supported API.
func Bound(ctx context.Context) {
	server.BoundGarbage(ctx)
}
