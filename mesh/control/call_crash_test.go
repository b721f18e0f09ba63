package control

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/chancery-project/chancery/diagnose/why"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/policy"
)

func TestACallNamesACrashAtEitherEnd(t *testing.T) {
	const endpoint = "addresses: [10.1.0.2], targetRef: {kind: Pod, name: new}}"
	for name, c := range map[string]struct {
		crashes, endpoints string
		verdict            why.Verdict
	}{
		"the client":             {"web", "{" + endpoint, why.Unhealthy},
		"the only server":        {"new", "{conditions: {ready: false}, " + endpoint, why.Unhealthy},
		"one between crashes":    {"new", "{addresses: [10.1.0.3]}, {" + endpoint, why.Unhealthy},
		"a pod outside the call": {"bare", "{" + endpoint, why.Healthy},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := startFileMesh(t)
			m.policies.SetMesh(policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"cluster.local"}})
			m.setPolicies("")
			m.write(cartWith("http", c.endpoints))
			pods := podwatch.New(podwatch.Config{})
			pods.Put(&podwatch.Pod{Template: &podwatch.Template{Namespace: "shop"}, Name: c.crashes, Wait: &podwatch.Wait{
				Crash: &podwatch.Crash{Container: "chancery-proxy", ExitCode: 137, Reason: "OOMKilled"},
			}})
			m.env.PodWatch = func(string) *podwatch.Watch { return pods }
			verdict, got := m.explainCall("shop/web", "cart")
			named := strings.Contains(got, "pod shop/"+c.crashes+" cannot keep a proxy running") &&
				strings.Contains(got, "(OOMKilled)") && strings.Contains(got, "chancery.dev/proxy-memory-limit")
			if verdict != c.verdict || named != (verdict == why.Unhealthy) {
				t.Errorf("%s: %s: %s", name, verdict, got)
			}
		})
	}
}
