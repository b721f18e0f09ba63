package preflight

import (
	"strings"
	"testing"
)

func TestTheChartLetsServersReachTheirPeers(t *testing.T) {
	const entry = ",mesh.global.clusters[0]."
	out, err := render(t, "mesh.enabled=true"+entry+"name=west"+entry+"podRanges={10.2.0.0/16}"+entry+"server=west.test:30443")
	for _, want := range []string{"10.2.0.0/16", "west.test:30443", "{protocol: TCP, port: 30443}"} {
		if err != nil || !strings.Contains(string(out), want) {
			t.Errorf("the release lacks %q: %v\n%.500s", want, err, out)
		}
	}
}
