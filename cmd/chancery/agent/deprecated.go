package agent

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/internal/agent"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/trust"
)

// Deprecated: DefaultSocket is not supported API.
const DefaultSocket = agent.DefaultSocket

// Deprecated: Config is not supported API.
type Config = agent.Config

// Deprecated: NamingConfig is not supported API.
type NamingConfig = agent.NamingConfig

// Deprecated: GatewayConfig is not supported API.
type GatewayConfig = agent.GatewayConfig

// Deprecated: GatewayServiceConfig is not supported API.
type GatewayServiceConfig = agent.GatewayServiceConfig

// Deprecated: Settings is not supported API.
type Settings = agent.Settings

// Deprecated: Load is not supported API.
func Load(file string) (*Settings, error) {
	return agent.Load(file)
}

// Deprecated: NotEnforcing is not supported API.
func NotEnforcing(streams []sds.StreamStatus) []string {
	return agent.NotEnforcing(streams)
}

// Deprecated: Evidence is not supported API.
func Evidence(keepers func() []*Keeper) []prometheus.Collector {
	return agent.Evidence(keepers)
}

// Deprecated: Keeper is not supported API.
type Keeper = agent.IdentityManager

// Deprecated: KeeperConfig is not supported API.
type KeeperConfig = agent.IdentityConfig

// Deprecated: NewKeeper is not supported API.
func NewKeeper(c KeeperConfig) *Keeper {
	return agent.NewIdentityManager(c)
}

// Deprecated: Expiries is not supported API.
func Expiries(keepers func() []*Keeper) []prometheus.Collector {
	return agent.Expiries(keepers)
}

// Deprecated: CountRenewals is not supported API.
func CountRenewals(reg prometheus.Registerer) func(error) {
	return agent.CountRenewals(reg)
}

// Deprecated: SourceOf is not supported API.
func SourceOf(k *Keeper, naming map[string][]trust.ID) sds.Source {
	return agent.SourceOf(k, naming)
}
