package ads

import (
	"fmt"
	"slices"
	"sync"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	rulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	mutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy/wasm/httpguard"
)

// A client that dials a pod's own address expects its connection to end with that pod. There is nothing to balance, so
// the client's proxy reads as little as it can:
//
//   - It passes HTTP/2 on as TCP. The connection then ends when the pod's does, and the client gets the pod's GOAWAY.
//   - It still pools HTTP/1, whose clients often connect for each request. But it closes a connection instead of sending
//     its request to the next owner of the address.
const (
	// dialedAtKey is the filter state with the time at which the client connected, in Unix milliseconds.
	dialedAtKey, dialedAt = "chancery.dialed_at", "%START_TIME(%s%3f)%"
	// vacatedKey has, in the metadata of an inner cluster, the last time at which a pod gave up its address.
	vacatedKey = "vacated"
	// isDirect is the condition in CEL that a connection has come through directHop.
	isDirect = "has(metadata.filter_metadata." + clusterMetadata + ")"
	// lacksMeshTLS holds if it also leads to a port that a DestinationRule takes out of mesh mTLS.
	lacksMeshTLS = isDirect + " && metadata.filter_metadata." + clusterMetadata + `.meshTLS == "false"`
)

// directHop returns the cluster for a port of a pod's own address, or nil if the port is proxied as TCP. The listeners
// that detect protocols also tell HTTP/1 from HTTP/2.
func directHop(name string, p *mesh.Port) *clusterv3.Cluster {
	listener := innerListenerOf(p)
	if p.Protocol == mesh.HTTP {
		listener = innerListenerOf(&mesh.Port{Number: webPorts[0]})
	} else if !detected(p) {
		return nil
	}
	return hopWithMetadata(name, listener, "meshTLS", fmt.Sprint(usesMeshTLS(p)))
}

// vacates reports whether the pod that had an address in m has given it up by next. Of a pod without a proxy, the agent
// knows only whether a Service lists it.
func (m match) vacates(next match) bool {
	switch {
	case !m.direct || !m.known():
		return false
	case m.pod == nil:
		return !next.known() || (m.reserved && next.pod != nil)
	}
	// A pod's identities change one by one during a migration.
	kept := func(id string) bool { return slices.Contains(m.pod.Identities, id) }
	return next.pod == nil || !slices.ContainsFunc(next.pod.Identities, kept)
}

// markVacated records in a cluster when its address was last given up.
func markVacated(c *clusterv3.Cluster, at time.Time) {
	if at.IsZero() {
		return
	}
	if c.GetMetadata().GetFilterMetadata()[clusterMetadata] == nil {
		c.Metadata = metadataOf(clusterMetadata, textStruct())
	}
	c.Metadata.FilterMetadata[clusterMetadata].Fields[vacatedKey] = structpb.NewStringValue(fmt.Sprint(at.UnixMilli()))
}

// refuseVacated makes the guard reset a request whose connection is older than its cluster's vacatedKey. The two times
// have the same number of digits.
var refuseVacated = sync.OnceValue(func() *hcmv3.HttpFilter {
	const vacated = "xds.cluster_metadata.filter_metadata." + clusterMetadata + "." + vacatedKey
	older := fmt.Sprintf("filter_state[%q] < bytes(%s)", dialedAtKey, vacated)
	return httpFilter("vacated", &mutationv3.HeaderMutation{Mutations: &mutationv3.Mutations{
		RequestMutations: []*rulesv3.HeaderMutation{
			setHeader(httpguard.ResetHeader, either(older, "now", ""), corev3.HeaderValueOption_ADD_IF_ABSENT),
		},
	}})
})
