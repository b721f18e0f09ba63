package preflight

import (
	"context"
	"net/url"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// checkLinkerdTargets warns about the namespaces that Linkerd's own webhook validates. There it refuses policies that
// target ServiceAccounts and workloads, which linkerd.config.extendedTargets allows.
func checkLinkerdTargets(ctx context.Context, t target, out *outcome) error {
	if !t.Values.Linkerd.Enabled || t.Values.Linkerd.Config["extendedTargets"] != true {
		return out.skip("linkerd.config.extendedTargets is off")
	}
	const path = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations/linkerd-policy-validator-webhook-config"
	var config admissionv1.ValidatingWebhookConfiguration
	if _, err := t.get(ctx, path, &config); err != nil {
		return err
	}
	for _, hook := range config.Webhooks {
		selector, err := metav1.LabelSelectorAsSelector(hook.NamespaceSelector)
		if err != nil {
			return err
		}
		all, err := list[object](ctx, t.Cluster, "/api/v1/namespaces", url.Values{"labelSelector": {selector.String()}})
		if err != nil {
			return err
		}
		names := collect.Map(all, func(o object) string { return o.Name })
		if len(names) > 0 {
			out.report(Warning,
				"Linkerd's webhook refuses policies for ServiceAccounts and workloads in "+text.List(names, 10),
				"set policyValidator.namespaceSelector in Linkerd's chart (docs/move-in/linkerd.md#wider-targets-beside-linkerd)")
		}
	}
	return out.pass("no webhook of Linkerd refuses the wider targets")
}
