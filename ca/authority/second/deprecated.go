// Package second forwards to ca/authority.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package second

import (
	"context"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
)

// Deprecated: Config is not supported API.
type Config = authority.SecondConfig

// Deprecated: Mind is not supported API.
func Mind(ctx context.Context, c Config, doc *document.Document, now time.Time) error {
	return authority.ReconcileSecond(ctx, c, doc, now)
}
