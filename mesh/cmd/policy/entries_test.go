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

func TestASkippedWorkloadEntryIsNamed(t *testing.T) {
	entry := func(name, spec string) string {
		return manifest("networking.istio.io/v1", "WorkloadEntry", "name: "+name, "spec: {"+spec+"}")
	}
	policy := denyPolicy("name: p", "rules: [{}]")
	for spec, want := range map[string]string{
		"serviceAccount: a, labels: {version: 1}":   "spec.labels: invalid value: number; put it in quotes",
		"serviceAccount: a, ports: {http: eighty}":  "spec.ports",
		"serviceAccount: a, lables: {app: a}":       "spec.lables: unknown field",
		"address: 192.0.2.1, labels: {version: v1}": "has no spec.serviceAccount",
	} {
		for _, others := range []string{"", entry("vm2", "serviceAccount: b")} {
			file := write(t, t.TempDir(), "a.yaml", policy+others+entry("vm1", spec))
			for _, args := range [][]string{
				{"explain", "--from", "default/b", "--to", "default/vm1:80", "-f", file},
				{"explain", "--from", "default/b", "--to", "default/a:80", "-f", file},
				{"compile", "--for", "default/vm1", "--format", "envoy", "-f", file},
			} {
				out, code := outputAndCode(args...)
				if code == 0 || !strings.Contains(out, "WorkloadEntry default/vm1 is skipped") ||
					!strings.Contains(out, want) {
					t.Errorf("%s, %s: exit code %d:\n%s", spec, args, code, out)
				}
			}
		}
	}
	file := write(t, t.TempDir(), "a.yaml", policy+entry("vm2", "serviceAccount: b")+entry("vm1", "serviceAccount: 7"))
	out, code := outputAndCode("explain", "--from", "default/b", "--to", "default/vm2:80", "-f", file)
	if code != 0 || !strings.Contains(out, "WorkloadEntry default/vm1 is skipped") {
		t.Errorf("for another workload: exit code %d:\n%s", code, out)
	}
}
