// Package begin forwards to ca/authority.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package begin

import (
	"github.com/chancery-project/chancery/ca/authority"
)

// Deprecated: Config is not supported API.
type Config = authority.InitConfig
