// Package parents forwards to internal/server/parents.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package parents

import (
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/server"
	"github.com/chancery-project/chancery/trust"
)

// Deprecated: Config is not supported API.
type Config = server.ParentConfig

// Deprecated: FilesConfig is not supported API.
type FilesConfig = server.FilesConfig

// Deprecated: ChanceryConfig is not supported API.
type ChanceryConfig = server.ChanceryConfig

// Deprecated: CertManagerConfig is not supported API.
type CertManagerConfig = server.CertManagerConfig

// Deprecated: VaultConfig is not supported API.
type VaultConfig = server.VaultConfig

// Deprecated: VaultLoginConfig is not supported API.
type VaultLoginConfig = server.VaultLoginConfig

// Deprecated: CFSSLConfig is not supported API.
type CFSSLConfig = server.CFSSLConfig

// Deprecated: ServerConfig is not supported API.
type ServerConfig = server.DownstreamConfig

// Deprecated: Place is not supported API.
type Place = server.ParentSettings

// Deprecated: Parse is not supported API.
func Parse(c *Config) (*Place, error) {
	return server.ParseParent(c)
}

// Deprecated: ParseServers is not supported API.
func ParseServers(all []ServerConfig, td trust.Domain) (map[trust.ID]csr.DownstreamGrant, error) {
	return server.ParseDownstream(all, td)
}

// Deprecated: Env is not supported API.
type Env = server.ParentEnv

// Deprecated: Renewer is not supported API.
type Renewer = server.Renewer

// Deprecated: Below is not supported API.
func Below(service *csr.Service, td trust.Domain, a *authority.Keeper, grants map[trust.ID]csr.DownstreamGrant) ([]*grpc.ServiceDesc, error) {
	return server.DownstreamServices(service, td, a, grants)
}
