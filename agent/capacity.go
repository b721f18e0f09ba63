package agent

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/sync/client"
)

// MaxNodePods is how many SVIDs, and how many subscriptions of pods, a server accepts in one agent's report.
const MaxNodePods = 1000

// declareLimits declares the limits of every agent. Servers are told of those that it is near.
func declareLimits(reg prometheus.Registerer, table *consumers.Table, named *client.NamingTable, server *sds.Server) {
	limits.DeclareCapacity(reg, "agent_consumers", table.Usage)
	limits.DeclareCapacity(reg, "agent_services", named.Usage)
	limits.DeclareCapacity(reg, "agent_watched_files", server.Files.Usage)
}
