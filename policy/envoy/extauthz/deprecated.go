// Package extauthz forwards to policy/envoy.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package extauthz

import (
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	httpv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/ext_authz/v3"
	tcpv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/ext_authz/v3"
	"google.golang.org/protobuf/proto"
)

// Deprecated: ShadowPrefix is not supported API.
const ShadowPrefix = envoy.ShadowPrefix

// Deprecated: MetadataProvider is not supported API.
const MetadataProvider = envoy.MetadataProvider

// Deprecated: MetadataPort is not supported API.
const MetadataPort = envoy.MetadataPort

// Deprecated: MetadataRemote is not supported API.
const MetadataRemote = envoy.MetadataRemote

// Deprecated: Agent is not supported API.
type Agent = envoy.AgentProvider

// Deprecated: PolicyPrefix is not supported API.
func PolicyPrefix(provider string) string {
	return envoy.PolicyPrefix(provider)
}

// Deprecated: Check is not supported API.
func Check(p policy.Provider, agentCluster string, http bool) error {
	return envoy.ExtAuthzCheck(p, agentCluster, http)
}

// Deprecated: HTTP is not supported API.
func HTTP(name string, p policy.Provider, agent Agent) *httpv3.ExtAuthz {
	return envoy.ExtAuthzHTTP(name, p, agent)
}

// Deprecated: TCP is not supported API.
func TCP(name string, p policy.Provider, agent Agent) *tcpv3.ExtAuthz {
	return envoy.ExtAuthzTCP(name, p, agent)
}

// Deprecated: Unused is not supported API.
func Unused() (*httpv3.ExtAuthz, *tcpv3.ExtAuthz) {
	return envoy.ExtAuthzUnused()
}

// Deprecated: Alone is not supported API.
func Alone(f proto.Message) proto.Message {
	return envoy.ExtAuthzAlone(f)
}

// Deprecated: Cluster is not supported API.
func Cluster(p policy.Provider) (*clusterv3.Cluster, error) {
	return envoy.ProviderCluster(p)
}
