package inject

import (
	"strings"
	"testing"
)

func TestIstiosExclusionsAreReported(t *testing.T) {
	const istio = "traffic.sidecar.istio.io/"
	for _, c := range []struct {
		annotations map[string]string
		want        string
	}{
		{map[string]string{istio + "excludeOutboundPorts": "5432"}, "with " + excludeOutboundPorts},
		{map[string]string{istio + "excludeInboundPorts": "9090"}, "with " + excludeInboundPorts},
		{map[string]string{istio + "includeInboundPorts": ""}, "with " + excludeInboundPorts},
		{map[string]string{istio + "includeOutboundIPRanges": "10.0.0.0/8"}, "with " + excludeOutboundNetworks},
		{map[string]string{istio + "includeInboundPorts": "*", istio + "excludeInboundPorts": ""}, ""},
		{map[string]string{istio + "excludeOutboundPorts": "5432", excludeOutboundPorts: "5432"}, ""},
	} {
		got := strings.Join(Review(nil, c.annotations), "\n")
		if !strings.Contains(got, c.want) || (c.want == "" && got != "") {
			t.Errorf("%v: got %q, want %q", c.annotations, got, c.want)
		}
	}
}
