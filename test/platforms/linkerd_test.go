package platforms

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// testLinkerdWebhook follows "Wider targets beside Linkerd" in the manual.
func testLinkerdWebhook(t *testing.T, k *releaseCluster) {
	const webhook = `{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration,
  metadata: {name: linkerd-policy-validator-webhook-config},
  webhooks: [{name: linkerd-policy-validator.linkerd.io, sideEffects: None, admissionReviewVersions: [v1],
    clientConfig: {service: {name: linkerd-policy-validator, namespace: linkerd}}, namespaceSelector: %s}]}`
	for selector, want := range map[string]string{
		"{}": "refuses policies for ServiceAccounts and workloads in ",
		"{matchLabels: {kubernetes.io/metadata.name: default}}": "and workloads in default\"",
		"{matchLabels: {chancery.dev/never: matches}}":          "no webhook of Linkerd refuses",
	} {
		file := filepath.Join(t.TempDir(), "webhook.yaml")
		check(t, os.WriteFile(file, fmt.Appendf([]byte("---\n"), webhook, selector), 0o600))
		k.applyFile(t, file)
		out, _ := k.Command(t, "preflight", "--kubeconfig", k.AdminKubeconfig, "-o", "json",
			"--set", "image=chancery,linkerd.enabled=true,linkerd.config.extendedTargets=true").CombinedOutput()
		if !strings.Contains(out, want) {
			t.Errorf("with the selector %s, want %q, got:\n%s", selector, want, out)
		}
	}
}

// testLinkerdInjectorDown checks that a cluster without any pod can start. Linkerd's injector needs a certificate from
// a server, and in HA mode its webhook refuses every pod that it does not exempt.
func testLinkerdInjectorDown(t *testing.T, k *releaseCluster) {
	const webhook = `---
{apiVersion: admissionregistration.k8s.io/v1, kind: MutatingWebhookConfiguration,
  metadata: {name: linkerd-proxy-injector-webhook-config},
  webhooks: [{name: linkerd-proxy-injector.linkerd.io, failurePolicy: Fail, sideEffects: None,
    admissionReviewVersions: [v1], clientConfig: {service: {name: linkerd-proxy-injector, namespace: linkerd}},
    objectSelector: {matchExpressions: [{key: linkerd.io/control-plane-component, operator: DoesNotExist}]},
    rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]}]}`
	unrelated := k.upgrade(t, chart)
	redirected := k.upgrade(t, chart, redirect)
	file := filepath.Join(t.TempDir(), "webhook.yaml")
	check(t, os.WriteFile(file, []byte(webhook), 0o600))
	k.applyFile(t, file)
	k.await(t, "none", unrelated.pods(t)[servers], "linkerd-proxy-injector.linkerd.io")
	k.admitsAll(t, "none", redirected)
	k.admitsAll(t, "none", readObjects(t, "../../deploy/kubernetes/server.yaml"))
}
