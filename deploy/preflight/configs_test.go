package preflight

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/deploy/bootstrap"
	"github.com/chancery-project/chancery/kube/dependents"
	"github.com/chancery-project/chancery/mesh/meshagent"
	"github.com/chancery-project/chancery/mesh/meshserver"
	"github.com/chancery-project/chancery/server"
)

func TestConfigVerdictMatchesTheChart(t *testing.T) {
	const west = ",remoteClusters[0].name=west,remoteClusters[0].issuer=a,remoteClusters[0].kubeconfigSecret=a"
	for _, c := range []struct{ set, key string }{
		{everything + ",agent.brokers={a/b},jwt.config.issuer=https://a,server.config.profile.defaultTTL=12h", ""},
		{everything + west + ",cluster.name=east,server.config.admins={spiffe://cluster.local/a}", ""},
		{"server.enabled=false,remoteServers.addresses={a:1},agent.config.labelsFile=", ""},
		{"server.config.parent.chancery.server=a:1,server.config.parent.chancery.serverRoots=root.pem," +
			"server.cacertsSecret=a,server.config.issuer.forgetKey=true,server.config.policy.meshConfig=mesh.yaml", ""},
		{everything + ",mesh.config.kuma.mode=enforce,mesh.config.injection.pod.metrics=true," +
			"server.config.publishing.linkerd=true,server.config.signing.podCertificates.signerName=a.example/b," +
			"server.config.scopes[0].name=a,server.config.scopes[0].kubernetesGroups={a}," +
			"server.config.scopes[0].idPaths={/team}", ""},
		{"server.config.profile.defaultTtl=12h", "profile.defaultTtl"},
		{"server.config.profile.defaultTTL=48h", "defaultTTL"},
		{"mesh.enabled=true,mesh.config.kuma.mode=enforce", "mesh.passthrough"},
		{"mesh.enabled=true,mesh.config.kuma.mode=enforce,mesh.passthrough=true", ""},
		{"certManager.enabled=true,certManager.quota=2000,certManager.maxDuration=720h," +
			"certManager.grants[0].namespace=a,certManager.grants[0].names={*.example.org}", ""},
		{"certManager.enabled=true,certManager.maxDuration=2161h", "certManager.maxDuration"},
		{"certManager.enabled=true,certManager.cluster=west", "certManager.cluster"},
		{"restarts.enabled=true,restarts.namespaces={a,b},server.config.restarts.maxConcurrent=3", ""},
		{"restarts.enabled=true,server.config.restarts.cluster=west", "restarts.cluster"},
		{"restarts.enabled=false,server.config.restarts.cluster=west", ""},
		{"agent.config.logLevel=debug", "logLevel"},
		{"jwt.enabled=true,jwt.config.ttl=soon", "jwt.ttl"},
	} {
		out, err := render(t, c.set)
		match := regexp.MustCompile(`CHANCERY_PLAN, value: (".*")`).FindSubmatch(out)
		var text string
		if err != nil || match == nil || json.Unmarshal(match[1], &text) != nil {
			t.Fatalf("%q: %v: %s", c.set, err, out)
		}
		ofChart, err := dependents.ParsePlan(text)
		if err != nil {
			t.Fatal(err)
		}
		own := (&Install{Namespace: "a", Values: load(t, Sources{Set: []string{c.set}})}).plan()
		for who, plan := range map[string]*dependents.Plan{"the Job": ofChart, "preflight": own} {
			err := bootstrap.CheckConfigs(t.Context(), plan, nil, bootstrap.Extensions{
				Server: []server.Extension{meshserver.Extension{}}, Agent: []agent.Extension{meshagent.Extension},
			})
			if (err == nil) != (c.key == "") || !strings.Contains(fmt.Sprint(err), c.key) {
				t.Errorf("%q: %s says %v, want %q", c.set, who, err, c.key)
			}
		}
	}
}

func TestValuesInUTF16GetAWarning(t *testing.T) {
	for values, want := range map[string]Status{"{}": Passed, "\ufeff{}": Passed, "\xff\xfe{\x00}\x00": Warning} {
		out := new(outcome)
		planned := target{Install: Install{
			Values:       load(t, Sources{Files: []string{"-"}, Stdin: strings.NewReader(values)}),
			CheckConfigs: func(context.Context, *dependents.Plan) error { return nil },
		}}
		if err := checkConfigs(t.Context(), planned, out); err != nil || len(out.results) != 1 || out.results[0].Status != want {
			t.Errorf("%q: got %v, %v; want the status %s", values, out.results, err, want)
		}
	}
}
