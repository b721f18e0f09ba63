package ads

import (
	"sync"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	previousv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/retry/host/previous_hosts/v3"
	prioritiesv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/retry/priority/previous_priorities/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/policy/envoy"
)

// This file makes a proxy avoid dead endpoints by itself, because its list of endpoints is frozen while its agent or
// the servers are down. A failed attempt is repeated elsewhere, and an endpoint that keeps failing is left out for a
// while.

const (
	// maxAttempts limits how many endpoints a proxy tries for one request.
	maxAttempts = 5
	// maxTCPAttempts lets a TCP connection get past as many dead endpoints as maxAttempts does for a request. Envoy's
	// TCP proxy may pick the same one until it is ejected.
	maxTCPAttempts = (maxAttempts-1)*failuresToEject + 1

	failuresToEject = 2
)

var (
	// The pause between attempts lets an ejection reach the thread that makes the next one.
	attemptPause   = durationpb.New(5 * time.Millisecond)
	connectBackoff = &corev3.BackoffStrategy{BaseInterval: attemptPause}

	// ejectUnreachable leaves an endpoint out after two failed connections in a row: for 30 s at first, and for up to 5
	// minutes. Responses never count, because an application's errors are not the proxy's business. If all endpoints
	// are left out, Envoy uses all.
	ejectUnreachable = &clusterv3.OutlierDetection{
		SplitExternalLocalOriginErrors: true, ConsecutiveLocalOriginFailure: wrapperspb.UInt32(failuresToEject),
		MaxEjectionPercent:       wrapperspb.UInt32(100),
		EnforcingConsecutive_5Xx: wrapperspb.UInt32(0), EnforcingSuccessRate: wrapperspb.UInt32(0),
		EnforcingLocalOriginSuccessRate: wrapperspb.UInt32(0),
	}

	// anyEndpointSuffices lets one endpoint in 1,000 carry its priority's traffic. By default, Envoy moves traffic to
	// the next priority once a third is ejected, and uses the ejected ones again once half are.
	anyEndpointSuffices = &endpointv3.ClusterLoadAssignment_Policy{OverprovisioningFactor: wrapperspb.UInt32(100_000)}
)

// retryUnsent takes a request to another endpoint only if no application can have seen it. That also goes for methods
// without side effects, because the request may be what made the application exit.
var retryUnsent = sync.OnceValue(func() *routev3.RetryPolicy {
	// The server's proxy sets this header to the number of bytes that it sent to its application; see inboundResets.
	nothingSent := &routev3.HeaderMatcher{
		Name:                 envoy.UnsentHeader,
		HeaderMatchSpecifier: &routev3.HeaderMatcher_RangeMatch{RangeMatch: &typev3.Int64Range{Start: 0, End: 2}},
	}
	return &routev3.RetryPolicy{
		RetryOn:          "connect-failure,refused-stream,retriable-headers,reset-before-request",
		NumRetries:       wrapperspb.UInt32(maxAttempts - 1),
		RetryBackOff:     &routev3.RetryPolicy_RetryBackOff{BaseInterval: attemptPause},
		RetriableHeaders: []*routev3.HeaderMatcher{nothingSent},
		RetryHostPredicate: []*routev3.RetryPolicy_RetryHostPredicate{{
			Name: "envoy.retry_host_predicates.previous_hosts",
			ConfigType: &routev3.RetryPolicy_RetryHostPredicate_TypedConfig{
				TypedConfig: pack(&previousv3.PreviousHostsPredicate{}),
			},
		}},
		HostSelectionRetryMaxAttempts: maxAttempts,
		// An endpoint whose proxy answers is never ejected. So the last attempt goes to a fallback, if there is one.
		RetryPriority: &routev3.RetryPolicy_RetryPriority{
			Name: "envoy.retry_priorities.previous_priorities",
			ConfigType: &routev3.RetryPolicy_RetryPriority_TypedConfig{
				TypedConfig: pack(&prioritiesv3.PreviousPrioritiesConfig{UpdateFrequency: maxAttempts - 1}),
			},
		},
	}
})
