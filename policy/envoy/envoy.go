package envoy

import (
	"cmp"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"

	"github.com/chancery-project/chancery/policy"
)

// Options configures Compile. The zero value suits a listener whose filter chains come from Chains.
type Options struct {
	// PeerInRBAC enforces STRICT in the RBAC filter, by denying peers without a SPIFFE ID. It is for listeners that
	// this package did not build. DISABLE is a property of the listener and cannot be enforced that way.
	PeerInRBAC bool
	// Port is the workload's port, if Envoy listens on a different one. Zero means the connection's destination port.
	Port uint16
	// Service is the waypoint's Service that the filters are for; see policy.Set.ForService.
	Service string
	// AgentCluster is the cluster of the node's agent, for providers of type agent. Default DefaultAgentCluster.
	AgentCluster string
	// BehindZtunnel takes the caller from ztunnel's PROXY header. Only the agent's waypoint listener provides that.
	BehindZtunnel bool
}

// DefaultAgentCluster is the name that docs/integrations/envoy.md gives to the cluster of the node's agent.
const DefaultAgentCluster = "chancery_agent"

// Config is what an Envoy enforces for one workload. Callers must not change it.
type Config struct {
	// HTTP are the connection manager's filters, in order, without the router. TCP are the filters before the TCP
	// proxy.
	HTTP []*hcmv3.HttpFilter
	TCP  []*listenerv3.Filter
	// Clusters are the providers' clusters, sorted by name.
	Clusters []*clusterv3.Cluster
	// Problems lists what could not be compiled as written, and what was done instead. Each field is prefixed with its
	// object, as in policy.Effective.For, whose problems are not repeated.
	Problems []policy.Problem

	http, tcp stack
}

// Compile returns the Envoy configuration for a workload. The same set and options give the same bytes, so a restart
// changes nothing for a proxy.
func Compile(e *policy.Effective, o Options) (*Config, error) {
	o.AgentCluster = cmp.Or(o.AgentCluster, DefaultAgentCluster)
	sharesDecoder := o.Service == "" && e.Set().Workload.IsWaypoint() && e.Set().RestrictsDecodedPaths()
	e = e.ForService(o.Service)
	c := &Config{}
	var err error
	c.http, err = compile(e, o, policy.HTTP, c)
	if err != nil {
		return nil, err
	}
	c.http.decodes = c.http.decodes || sharesDecoder // a waypoint's Services share this decoder
	c.tcp, err = compile(e, o, policy.TCP, c)
	if err != nil {
		return nil, err
	}
	if err := c.encode(); err != nil {
		return nil, err
	}
	c.Clusters, err = clusters(e)
	return c, err
}
