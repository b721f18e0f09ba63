// Package others forwards to csr.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package others

import (
	"github.com/chancery-project/chancery/csr"
	"google.golang.org/grpc/tap"
)

// Deprecated: Max is not supported API.
const Max = csr.MaxPublicCalls

// Deprecated: Bound is not supported API.
func Bound(open []string, ours ...string) tap.ServerInHandle {
	return csr.LimitPublicCalls(open, ours...)
}
