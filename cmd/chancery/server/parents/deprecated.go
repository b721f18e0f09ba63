// Package parents forwards to internal/trust/sources and internal/server.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package parents

import (
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/server"
	"github.com/chancery-project/chancery/internal/trust/sources"
	"github.com/chancery-project/chancery/trust"
)

// Deprecated: Config is not supported API.
type Config = sources.ParentConfig

// Deprecated: FilesConfig is not supported API.
type FilesConfig = sources.FilesConfig

// Deprecated: ChanceryConfig is not supported API.
type ChanceryConfig = sources.ChanceryConfig

// Deprecated: CertManagerConfig is not supported API.
type CertManagerConfig = sources.CertManagerConfig

// Deprecated: VaultConfig is not supported API.
type VaultConfig = sources.VaultConfig

// Deprecated: VaultLoginConfig is not supported API.
type VaultLoginConfig = sources.VaultLoginConfig

// Deprecated: CFSSLConfig is not supported API.
type CFSSLConfig = sources.CFSSLConfig

// Deprecated: ServerConfig is not supported API.
type ServerConfig = server.DownstreamConfig

// Deprecated: Place is not supported API.
type Place = sources.ParentSettings

// Deprecated: Parse is not supported API.
func Parse(c *Config) (*Place, error) {
	return sources.ParseParent(c)
}

// Deprecated: ParseServers is not supported API.
func ParseServers(all []ServerConfig, td trust.Domain) (map[trust.ID]csr.DownstreamGrant, error) {
	return server.ParseDownstream(all, td)
}

// Deprecated: Env is not supported API.
type Env = sources.ParentEnv

// Deprecated: Renewer is not supported API.
type Renewer = sources.Renewer

// Deprecated: Below is not supported API.
func Below(service *csr.Service, td trust.Domain, a *authority.Manager, grants map[trust.ID]csr.DownstreamGrant) ([]*grpc.ServiceDesc, error) {
	return server.DownstreamServices(service, td, a, grants)
}
