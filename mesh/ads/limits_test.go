package ads

import (
	"strconv"
	"strings"
	"testing"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// A proxy that does not read blocks its stream's updates, while its requests are still applied.
func TestRequestsOfAProxyThatDoesNotReadAreBounded(t *testing.T) {
	s := newStream(t.Context(), New(Config{}), &Workload{})
	accept := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	long := strings.Repeat("x", 1000)
	accept(s.handle(&discoveryv3.DeltaDiscoveryRequest{
		TypeUrl: ClusterType, InitialResourceVersions: map[string]string{long: long},
	}))
	if s.clusters.kept < 2*len(long) {
		t.Errorf("the initial versions count as %d bytes", s.clusters.kept)
	}
	r := &discoveryv3.DeltaDiscoveryRequest{TypeUrl: EndpointType}
	for i := range maxEndpointSubscriptions / 2 {
		r.ResourceNamesSubscribe = append(r.ResourceNamesSubscribe, strconv.Itoa(i))
	}
	accept(s.handle(r))
	accept(s.handle(r))
	if err := s.handle(r); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("with %d names waiting: %v", len(s.endpointNames.asked), err)
	}
}
