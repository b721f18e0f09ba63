package preflight

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/kube/dependents"
)

func featuresOf(t *testing.T, set string) []string {
	t.Helper()
	all := (&Install{Namespace: "a", Values: load(t, Sources{Set: []string{set}})}).plan().Target.Features()
	slices.Sort(all)
	return all
}

const everything = "mesh.enabled=true,mesh.passthrough=false,linkerd.enabled=true,jwt.enabled=true," +
	"dnsNames.enabled=true,istio.enabled=true,spire.csiDriver=true,spire.socketNames=true," +
	"spire.clusterSPIFFEIDs.enabled=true,certManager.enabled=true"

func TestPlanMatchesTheChart(t *testing.T) {
	for _, set := range []string{
		"",
		"naming.enabled=false,policy.enabled=false,agent.enabled=false",
		"server.enabled=false,remoteServers.addresses={a:1},remoteServers.injectionURL=https://a:2,mesh.enabled=true",
		"server.enabled=false,remoteServers.addresses={a:1},certManager.enabled=true",
		"certManager.enabled=true,certManager.cluster=west,remoteClusters[0].name=west,remoteClusters[0].issuer=a," +
			"remoteClusters[0].kubeconfigSecret=a",
		"server.config.certManager.quota=5",
		"server.enabled=false,remoteServers.addresses={a:1},server.config.certManager.quota=5",
		"server.enabled=false,remoteServers.addresses={a:1},server.config.certManager.enabled=false",
		everything + ",policy.rootNamespace=root,agent.brokers={a/b},cluster.nodeAgents={c/d}," +
			"istio.ztunnelNamespace=z," +
			"jwt.config.issuer=https://a,mesh.config.kuma.mode=enforce,linkerd.config.defaultPolicy=deny," +
			"server.externalService.type=NodePort,remoteClusters[0].name=west,remoteClusters[0].issuer=a," +
			"remoteClusters[0].kubeconfigSecret=a",
		"mesh.enabled=true,mesh.injection.enabled=false,mesh.config.passthrough=false,linkerd.enabled=true," +
			"linkerd.proxies=false,server.config.policy.rootNamespace=own," +
			"server.config.publishing.configMaps.name=own,agent.config.broker.ids={spiffe://td/ns/a/sa/b}",
	} {
		out, err := render(t, set)
		match := regexp.MustCompile(`CHANCERY_PLAN, value: (".*")`).FindSubmatch(out)
		var text string
		if err != nil || match == nil || json.Unmarshal(match[1], &text) != nil {
			t.Fatalf("%q: %v: %s", set, err, out)
		}
		plan, err := dependents.ParsePlan(text)
		if err != nil {
			t.Fatal(err)
		}
		want := plan.Target.Features()
		if slices.Sort(want); !slices.Equal(featuresOf(t, set), want) {
			t.Errorf("%q: the features are\n%q, but the chart's are\n%q", set, featuresOf(t, set), want)
		}
	}
}

// A new switch in the chart needs an entry in the table of package dependents, or a reason here.
func TestEverySwitchIsGuarded(t *testing.T) {
	harmless := map[string]string{
		"backup": "no pod uses it", "admin": "no pod uses it", "monitoring": "no pod uses it",
		"networkPolicy": "no pod uses it", "server.colocateJobs": "it places the chart's Jobs",
		"installCRDs": "the CRDs are kept", "createNamespace": "it is kept", "createRootNamespace": "it is kept",
		"writeStatus": "enforcement does not depend on it", "istio.sidecarCRLs": "`revoke` reports who enforces it",
		"istio.noSidecarCRLs": "`revoke` reports who enforces it", "mesh.injection.metrics": "it carries no traffic",
		"installCRD": "the CRD is kept", "protectNamespaces": "no pod uses it", "logging": "no pod uses it",
		"restarts.enabled": "no tenant may keep an admin from withdrawing the right to evict; `status` names those that ask",
	}
	data, err := os.ReadFile(chartFile(t, "values.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	values, err := parseValues(data)
	if err != nil {
		t.Fatal(err)
	}
	var walk func(string, fields)
	walk = func(prefix string, group fields) {
		for key, value := range group {
			path := prefix + key
			if harmless[path] != "" || harmless[key] != "" {
				continue
			}
			if inner, ok := value.(fields); ok {
				walk(path+".", inner)
			} else if _, ok := value.(bool); ok {
				base := strings.Replace(everything, "mesh.enabled=true,", "", 1) // the mesh includes secure naming
				if path != "naming.enabled" {
					base = everything
				}
				with := func(on bool) []string { return featuresOf(t, fmt.Sprintf("%s,%s=%t", base, path, on)) }
				if slices.Equal(with(true), with(false)) {
					t.Errorf("no feature depends on %s", path)
				}
			}
		}
	}
	walk("", values)
}
