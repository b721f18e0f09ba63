package policy

import (
	"strings"
	"testing"
)

func TestWorkloadEntriesAreWorkloads(t *testing.T) {
	file := write(t, t.TempDir(), "a.yaml", denyPolicy("name: p", "selector: {matchLabels: {app: a}}, rules: [{}]")+
		manifest("networking.istio.io/v1", "WorkloadEntry", "name: vm1",
			"spec: {address: 192.0.2.1, serviceAccount: a, labels: {app: a}}"))
	if out, code := outputAndCode("check", file); code != 0 || !strings.Contains(out, "1 workload: 0 errors") {
		t.Errorf("check: exit code %d:\n%s", code, out)
	}
	out, code := outputAndCode("compile", "--for", "default/vm1", "--format", "envoy", "-f", file)
	if code != 0 || !strings.Contains(out, "DENY") {
		t.Errorf("compile: exit code %d:\n%s", code, out)
	}
}
