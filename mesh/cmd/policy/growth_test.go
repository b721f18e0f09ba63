package policy

import (
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/assert"
	"github.com/chancery-project/chancery/policy/gateway"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// writeMesh writes n workloads, policies, assertions and log lines into the working directory. The policies each select
// one workload or, if wide is set, apply to the one namespace of all workloads.
func writeMesh(t *testing.T, n int, wide bool) {
	var mesh, log, assertions, tests strings.Builder
	for i := range n {
		namespace := fmt.Sprint("ns", i/10)
		selector := fmt.Sprintf("selector: {matchLabels: {app: a%d}},", i)
		if wide {
			namespace = "ns0"
			selector = ""
		}
		fmt.Fprintf(&mesh, `---
{apiVersion: chancery.dev/v1, kind: Workload, metadata: {name: a%[1]d, namespace: %[2]s, labels: {app: a%[1]d}},
 serviceAccount: a%[1]d, ports: [{port: 8080}]}
---
{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: a%[1]d, namespace: %[2]s},
 spec: {%[3]s rules: [{from: [{source: {principals: [cluster.local/ns/ns0/sa/a%[1]d]}}]}]}}
`, i, namespace, selector)
		for _, name := range []string{"a", "unknown"} {
			fmt.Fprintf(&log, `{"workload": "%s%d", "namespace": %q, "method": "GET", "path": "/", "authority": "a", `+
				`"response_code": 200, "response_code_details": "via_upstream", "upstream_host": "127.0.0.1:8080", `+
				`"downstream_peer_uri_san": "spiffe://cluster.local/ns/ns0/sa/a%[2]d"}`+"\n", name, i, namespace)
		}
		assertion := fmt.Sprintf(`{from: ns0/a%d, to: "%s/a%[1]d:8080", want: allow}`, i, namespace)
		assertions.WriteString(assertion + ",\n")
		fmt.Fprintf(&tests, "---\n"+testDocument, i, assertion)
	}
	const denial = `{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: x, namespace: ns0},
 spec: {action: DENY, rules: [{from: [{source: {namespaces: [other]}}]}]}}`
	for name, text := range map[string]string{
		"mesh.yaml": mesh.String(), "changed.yaml": mesh.String() + "---\n" + denial, "access.log": log.String(),
		"one-test.yaml": fmt.Sprintf(testDocument, 0, assertions.String()), "many-tests.yaml": tests.String(),
	} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

const testDocument = "{apiVersion: chancery.dev/v1, kind: PolicyTest, metadata: {name: t%d}, files: [mesh.yaml], " +
	"assertions: [%s]}\n"

// TestCommandsGrowInProportion checks that ten times the input allocates at most 13 times the memory.
func TestCommandsGrowInProportion(t *testing.T) {
	commands := []string{
		"check mesh.yaml", "test one-test.yaml", "test many-tests.yaml", "diff mesh.yaml changed.yaml",
		"simulate --access-log access.log -f mesh.yaml --allow-incomplete --exit-code",
	}
	allocated := func(command string) uint64 {
		var before, after runtime.MemStats
		cmd := Command("")
		cmd.SetArgs(strings.Fields(command))
		cmd.SetOut(io.Discard)
		runtime.ReadMemStats(&before)
		if err := cmd.Execute(); err != nil {
			t.Fatalf("%s: %v", command, err)
		}
		runtime.ReadMemStats(&after)
		return after.TotalAlloc - before.TotalAlloc
	}
	t.Chdir(t.TempDir())
	for _, wide := range []bool{false, true} {
		small := map[string]uint64{}
		writeMesh(t, 50, wide)
		for _, command := range commands {
			small[command] = allocated(command)
		}
		writeMesh(t, 500, wide)
		for _, command := range commands {
			if large := allocated(command); large > 13*small[command] {
				t.Errorf("%s, namespace-wide %t: %d bytes for 50 workloads, %d for 500", command, wide, small[command], large)
			}
		}
	}
}

// TestWorkloadsShareOnlyEqualPolicies checks that a workload never gets the policies of another one that a selector, a
// namespace or a gateway's label tells it apart from.
func TestWorkloadsShareOnlyEqualPolicies(t *testing.T) {
	t.Chdir(t.TempDir())
	text := `{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: p, namespace: a},
 spec: {selector: {matchLabels: {tier: web, zone: ""}}}}`
	for _, metadata := range []string{
		"name: w0, namespace: a, labels: {app: x}",
		"name: w1, namespace: a, labels: {app: z, tier: db}",
		"name: w2, namespace: a, labels: {tier: web}",
		`name: w3, namespace: a, labels: {tier: web, zone: ""}`,
		"name: w4, namespace: a, labels: {" + gateway.ProxiesLabel + `: "0"}`,
		"name: w5, namespace: b, labels: {app: x}",
	} {
		text += "\n---\n{apiVersion: chancery.dev/v1, kind: Workload, metadata: {" + metadata + "}}"
	}
	pkitest.Must(0, os.WriteFile("mesh.yaml", []byte(text), 0o600))
	w := pkitest.Must(forTest(&assert.Test{File: "mesh.yaml"}, nil))
	all, _, err := w.attach().effectives(w.workloads.all)
	got := collect.Map(all, func(e *policy.Effective) string {
		return fmt.Sprint(e.Set().Workload.Name, ":", len(e.Set().Authorizations))
	})
	if want := "[w0:0 w0:0 w2:0 w3:1 w4:0 w5:0]"; err != nil || fmt.Sprint(got) != want {
		t.Errorf("got %v, %v; want %s", got, err, want)
	}
}
