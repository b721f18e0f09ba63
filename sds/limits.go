package sds

import (
	"strings"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/internal/limits"
)

// Limits of the socket. Those on calls are for each pod, or for each user but root.
const (
	maxMessage = 1 << 20
	// maxADSMessage is for an Envoy that reconnects and lists all its resources.
	maxADSMessage = 8 << 20
	// maxJWTMessage has room for the largest token or list of audiences.
	maxJWTMessage = 64 << 10
	// maxTinyMessage is for requests that are empty or carry a name. They are read before attestation.
	maxTinyMessage = 4 << 10
	// maxCalls has room for an Envoy with a stream for each service that an agent can subscribe to.
	maxCalls = 2500
	// maxADSCalls is low because each stream has state for the whole mesh.
	maxADSCalls = 16

	budget     = 32 << 20 // bytes for the decoded messages in flight
	heldBudget = 20 << 20 // bytes for whatever else the connections hold, apart from responses
)

// methodLimits returns the limits for a gRPC method, given its full name.
func methodLimits(name string) limits.Method {
	switch {
	case name == discoveryv3.AggregatedDiscoveryService_DeltaAggregatedResources_FullMethodName:
		return limits.Method{Message: maxADSMessage, Calls: maxADSCalls}
	case isJWTCall(name):
		return limits.Method{Message: maxJWTMessage}
	case strings.HasPrefix(name, "/grpc."), strings.HasPrefix(name, "/"+workload.SpiffeWorkloadAPI_ServiceDesc.ServiceName):
		return limits.Method{Message: maxTinyMessage}
	case strings.HasPrefix(name, "/"+delivery.Delivery_ServiceDesc.ServiceName):
		return limits.Method{Message: maxJWTMessage} // an acknowledgment may carry an error message
	}
	return limits.Method{Message: maxMessage}
}

func isJWTCall(name string) bool {
	return name == workload.SpiffeWorkloadAPI_FetchJWTSVID_FullMethodName ||
		name == workload.SpiffeWorkloadAPI_ValidateJWTSVID_FullMethodName
}
