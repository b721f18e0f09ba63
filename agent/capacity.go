package agent

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/sync/client"
)

// maxNodePods is how many SVIDs and policy subscriptions a server accepts in one agent's report.
const maxNodePods = 1000

// declareLimits declares the limits of every agent. Servers are told of those that it is near.
func declareLimits(reg prometheus.Registerer, table *consumers.Table, named *client.NamingTable, server *sds.Server) {
	limits.DeclareCapacity(reg, "agent_consumers", table.Usage)
	limits.DeclareCapacity(reg, "agent_services", named.Usage)
	limits.DeclareCapacity(reg, "agent_watched_files", server.FileUsage)
}

func (n *node) declareLimits(reg prometheus.Registerer) {
	limits.DeclareCapacity(reg, "agent_pods", func() (used, limit int64) { return int64(len(n.members())), maxNodePods })
	limits.DeclareCapacity(reg, "agent_policy_bytes", n.policies.budget.usage)
}
