package admission

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

func TestChartValues(t *testing.T) {
	for _, c := range []struct {
		values      string
		with, lacks []string
	}{
		{"agent.enabled=false", nil,
			[]string{"linkerd", "validatingwebhook", "ValidatingWebhook", "gateway.networking"}},
		{"linkerd=null", nil, []string{"linkerd"}}, // a key without entries
		{"policy.webhook=true", []string{"kind: ValidatingWebhookConfiguration", "- chancery-policy.chancery.svc"},
			[]string{"linkerd"}},
		{"linkerd.enabled=true,linkerd.config.defaultPolicy=deny",
			[]string{"defaultPolicy: deny", "linkerdStatus: write", "name: chancery-linkerd", "port: 8080}"},
			[]string{"CustomResourceDefinition"}},
		{"linkerd.enabled=true", nil, []string{"proxyEnv", "linkerd-via-chancery"}},
		{"linkerd.enabled=true,linkerd.redirect=identity,linkerd.config.controlNamespace=l5d",
			[]string{identityVariable + ": " + ourAddress, `control-plane-ns: "l5d"`}, []string{policyVariable}},
		{"linkerd.enabled=true,linkerd.redirect=all,linkerd.config.proxyEnv.LINKERD2_PROXY_LOG=warn",
			[]string{identityVariable, policyVariable, "LINKERD2_PROXY_LOG: warn"}, nil},
		{"linkerd.enabled=true,linkerd.proxies=false,linkerd.writeStatus=false",
			[]string{"linkerd: {}", "linkerdStatus: none"}, []string{"8080", "/status"}},
	} {
		out, err := helmTemplate(t, c.values)
		for _, text := range slices.Concat(c.with, c.lacks) {
			if want := slices.Contains(c.with, text); err != nil || strings.Contains(out, text) != want {
				t.Errorf("%s: contains %q should be %t; error: %v", c.values, text, want, err)
			}
		}
	}
	if out, err := helmTemplate(t, "linkerd.enabled=true,policy.enabled=false"); err == nil ||
		!strings.Contains(out, "needs policy.enabled") {
		t.Errorf("without policies: %v: %s", err, out)
	}
}

// TestPlainManifestsMatchChart extends what TestCluster shows to deploy/kubernetes.
func TestPlainManifestsMatchChart(t *testing.T) {
	plain := func(file, name string) object {
		data, err := os.ReadFile(filepath.Join(process.Root(t), "deploy/kubernetes", file))
		must(t, err)
		return documents(t, string(data))[name]
	}
	rendered := chart(t, "linkerd.enabled=true,linkerd.redirect=all,agent.enabled=false") // the manifests have no CSI driver
	for file, hook := range map[string]string{
		"policy/webhook.yaml":           "ValidatingWebhookConfiguration chancery-policy",
		"linkerd-redirect/webhook.yaml": redirectHooks,
	} {
		rendered[hook].SetLabels(nil) // those of a Helm release
		if got := plain(file, hook); !reflect.DeepEqual(got, rendered[hook]) {
			t.Errorf("the webhooks differ:\n%v\n%v", got, rendered[hook])
		}
	}
	rules := fmt.Sprint(plain("linkerd/rbac.yaml", "ClusterRole chancery-linkerd").Object["rules"],
		plain("linkerd-redirect/webhook.yaml", "ClusterRole chancery-linkerd-redirect").Object["rules"])
	for _, rule := range rendered["ClusterRole chancery-server"].Object["rules"].([]any) {
		text := fmt.Sprint(rule)
		if (strings.Contains(text, "linkerd") || strings.Contains(text, gatewayGroup)) &&
			!strings.Contains(rules, text) {
			t.Errorf("linkerd/rbac.yaml lacks %s", text)
		}
	}
}
