package ads

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
)

// providerHost returns the host of an ext_authz provider, whose service is HOST or NAMESPACE/HOST.
func providerHost(p policy.Provider) string {
	return p.Service[strings.LastIndexByte(p.Service, '/')+1:]
}

// providerCluster returns the cluster of an ext_authz provider, or nil if it needs none or is invalid. A provider in
// the mesh, or in an admin's entry, is reached like any destination, and others by DNS.
func (in *proxyInputs) providerCluster(p policy.Provider) *clusterv3.Cluster {
	if envoy.ExtAuthzCheck(p, "", true) != nil {
		return nil
	}
	byDNS, err := envoy.ProviderCluster(p)
	if byDNS == nil || err != nil {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(in.related)) {
		if d := in.related[name].For(in.client); d.Provides(providerHost(p), uint16(p.Port)) {
			port := *portOf(d, uint16(p.Port))
			port.Protocol = mesh.HTTP
			c := inlineCluster(byDNS.Name, d, &port, readyEndpoints(&port), in.trust)
			if d.External != nil {
				c = externalCluster(byDNS.Name, d, &port, in.trust)
			}
			c.TypedExtensionProtocolOptions = byDNS.TypedExtensionProtocolOptions
			return c
		}
	}
	byDNS.UpstreamBindConfig = dialOptions()
	byDNS.CircuitBreakers = noLimits
	return byDNS
}

// sameProviders reports whether some policies have the ext_authz providers of the current ones.
func (in *proxyInputs) sameProviders(next *policy.Effective) bool {
	return in.policies == next || reflect.DeepEqual(in.policies.Set().Mesh.Providers, next.Set().Mesh.Providers)
}
