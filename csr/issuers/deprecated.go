// Package issuers forwards to csr.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package issuers

import (
	"github.com/chancery-project/chancery/csr"
	"google.golang.org/grpc"
)

// Deprecated: Grant is not supported API.
type Grant = csr.DownstreamGrant

// Deprecated: Config is not supported API.
type Config = csr.DownstreamConfig

// Deprecated: Describe is not supported API.
func Describe(s *csr.Service, c Config) *grpc.ServiceDesc {
	return csr.DownstreamService(s, c)
}
