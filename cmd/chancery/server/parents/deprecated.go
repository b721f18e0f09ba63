// Package parents forwards to internal/server/parents.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package parents

import (
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/server/parents"
	"github.com/chancery-project/chancery/trust"
)

// Deprecated: Config is not supported API.
type Config = parents.Config

// Deprecated: FilesConfig is not supported API.
type FilesConfig = parents.FilesConfig

// Deprecated: ChanceryConfig is not supported API.
type ChanceryConfig = parents.ChanceryConfig

// Deprecated: CertManagerConfig is not supported API.
type CertManagerConfig = parents.CertManagerConfig

// Deprecated: VaultConfig is not supported API.
type VaultConfig = parents.VaultConfig

// Deprecated: VaultLoginConfig is not supported API.
type VaultLoginConfig = parents.VaultLoginConfig

// Deprecated: CFSSLConfig is not supported API.
type CFSSLConfig = parents.CFSSLConfig

// Deprecated: ServerConfig is not supported API.
type ServerConfig = parents.ServerConfig

// Deprecated: Place is not supported API.
type Place = parents.Place

// Deprecated: Parse is not supported API.
func Parse(c *Config) (*Place, error) {
	return parents.Parse(c)
}

// Deprecated: ParseServers is not supported API.
func ParseServers(all []ServerConfig, td trust.Domain) (map[trust.ID]csr.DownstreamGrant, error) {
	return parents.ParseServers(all, td)
}

// Deprecated: Env is not supported API.
type Env = parents.Env

// Deprecated: Renewer is not supported API.
type Renewer = parents.Renewer

// Deprecated: Below is not supported API.
func Below(service *csr.Service, td trust.Domain, a *authority.Keeper, grants map[trust.ID]csr.DownstreamGrant) ([]*grpc.ServiceDesc, error) {
	return parents.Below(service, td, a, grants)
}
