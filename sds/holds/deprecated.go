// Package holds forwards to sds.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package holds

import (
	"github.com/chancery-project/chancery/sds"
)

// Deprecated: Services is not supported API.
type Services = sds.Services

// Deprecated: Holds is not supported API.
type Holds = sds.Subscriptions
