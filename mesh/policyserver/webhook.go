package policyserver

import (
	"bytes"
	"fmt"
	"os"

	admissionv1 "k8s.io/api/admission/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	exact "k8s.io/apimachinery/pkg/util/json"

	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/webhook"
	meshlinkerd "github.com/chancery-project/chancery/mesh/linkerd"
	"github.com/chancery-project/chancery/mesh/policyserver/watch"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/linkerd"
)

// WebhookPath is the URL path that the API server calls.
const WebhookPath = "/validate"

// newBundle returns the webhook.Bundle of the named configuration, without contacting the API server.
func newBundle(cluster *kube.API, name string) *webhook.Bundle {
	return webhook.NewBundle(cluster, webhook.Configuration{
		Kind: "ValidatingWebhookConfiguration", Name: name,
		Manifest: "deploy/kubernetes/policy/webhook.yaml", RBAC: "deploy/kubernetes/policy/rbac.yaml",
	})
}

// openWebhook prepares the validating admission webhook. It is deployed with failurePolicy Ignore, because invalid
// objects deny anyway and an outage must not block a fix.
func openWebhook(c *WebhookConfig, caller cluster, v *validator) (*webhook.Server, error) {
	env := v.env
	api, err := env.PodWatch.API(caller.name, caller.kubeconfig)
	if err != nil {
		return nil, fmt.Errorf("policy.webhook: %w", err)
	}
	handler := &watch.Webhook{Options: istioOptions(v.parser), Parse: v.parse, Check: v.lint, Logger: env.Logger}
	if os.Getenv(ownsCRDsVariable) != "" {
		handler.Refuse = refuseEntry
	}
	s := &webhook.Server{
		Name: "policy", Key: "policy.webhook.listen", Address: c.Listen,
		Path: WebhookPath, Handler: handler, Bundle: newBundle(api, c.Configuration),
		Env: webhook.Env{Authority: env.Authority, Certificate: env.Certificate, Logger: env.Logger},
	}
	if env.Linkerd != nil && len(env.Linkerd.ProxyEnv) > 0 {
		s.Others = map[string]*webhook.Server{caller.name: newRedirect(api, s.Env, env.Linkerd)}
	}
	return s, nil
}

// newRedirect returns the webhook that points Linkerd's proxies at the servers.
func newRedirect(api *kube.API, env webhook.Env, settings *linkerd.Settings) *webhook.Server {
	const manifest = "deploy/kubernetes/linkerd-redirect"
	bundle := webhook.NewBundle(api, webhook.Configuration{
		Kind: "MutatingWebhookConfiguration", Name: meshlinkerd.RedirectConfiguration, Manifest: manifest, RBAC: manifest,
	})
	return &webhook.Server{
		Env: env, Name: "linkerd", Path: meshlinkerd.RedirectPath, Bundle: bundle,
		Handler: meshlinkerd.NewRedirector(api, settings.ControlNamespace, settings.ProxyEnv),
	}
}

// ownsCRDsVariable is set by a chart that installs Istio's CRDs.
const ownsCRDsVariable = "CHANCERY_OWNS_MESH_CRDS"

// refuseEntry returns why Istio would refuse a ServiceEntry. An update that leaves a stored spec as it is may proceed.
func refuseEntry(q *admissionv1.AdmissionRequest) []policy.Problem {
	if q.Kind.Group != registry.ServiceEntries.Group || q.Kind.Kind != registry.ServiceEntries.Kind {
		return nil
	}
	var options metav1.CreateOptions
	var before, after withSpec
	// What is absent stays empty.
	_ = exact.Unmarshal(q.Options.Raw, &options)
	_ = exact.Unmarshal(q.OldObject.Raw, &before)
	_ = exact.Unmarshal(q.Object.Raw, &after)
	if q.Operation == admissionv1.Update && bytes.Equal(before.Spec, after.Spec) {
		return nil
	}
	return registry.IstioRefuses(q.Object.Raw, options.FieldValidation == metav1.FieldValidationStrict)
}
