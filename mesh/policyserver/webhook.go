package policyserver

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	exact "k8s.io/apimachinery/pkg/util/json"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/volumes"
	"github.com/chancery-project/chancery/kube/webhook"
	meshlinkerd "github.com/chancery-project/chancery/mesh/linkerd"
	"github.com/chancery-project/chancery/mesh/policyserver/watch"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/policy/lint"
	"github.com/chancery-project/chancery/policy/workloads"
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

// openHook prepares the validating admission webhook. It is deployed with failurePolicy Ignore, because invalid objects
// deny anyway and an outage must not block a fix.
func (d *Controller) openHook() error {
	c := d.settings.webhook
	if c == nil {
		return nil
	}
	view, err := d.env.PodWatch.API(d.hookCluster().name, d.hookCluster().kubeconfig)
	if err != nil {
		return fmt.Errorf("policy.webhook: %w", err)
	}
	handler := &watch.Webhook{Options: d.istioOptions(), Check: d.check, Logger: d.env.Logger}
	if os.Getenv(ownsCRDsVariable) != "" {
		handler.Refuse = refuseEntry
	}
	handler.Parse = func(data []byte, namespace string) (policy.Object, bool) {
		if o, is := reviewWorkload(data); is {
			return o, len(o.Warnings) > 0
		}
		// Without the group `linkerd`, Linkerd's kinds are left to another controller.
		if o, ours := d.parseMeshObject(data, namespace); ours || d.env.Linkerd == nil {
			return o, ours
		}
		p := d.parse
		p.DefaultNamespace = namespace
		return parseKnown(p, data, "admission")
	}
	d.hook = &webhook.Server{
		Name: "policy", Key: "policy.webhook.listen", Address: c.Listen,
		Path: WebhookPath, Handler: handler, Bundle: newBundle(view, c.Configuration),
		Env: webhook.Env{Authority: d.env.Authority, Certificate: d.env.Certificate, Logger: d.env.Logger},
	}
	d.openRedirect(view)
	return nil
}

// openRedirect adds the webhook that points Linkerd's proxies at the servers.
func (d *Controller) openRedirect(view *kube.API) {
	if d.env.Linkerd == nil || len(d.env.Linkerd.ProxyEnv) == 0 {
		return
	}
	const manifest = "deploy/kubernetes/linkerd-redirect"
	bundle := webhook.NewBundle(view, webhook.Configuration{
		Kind: "MutatingWebhookConfiguration", Name: meshlinkerd.RedirectConfiguration, Manifest: manifest, RBAC: manifest,
	})
	d.hook.Others = map[string]*webhook.Server{d.hookCluster().name: {
		Env: d.hook.Env, Name: "linkerd", Path: meshlinkerd.RedirectPath, Bundle: bundle,
		Handler: meshlinkerd.NewRedirector(view, d.env.Linkerd.ControlNamespace, d.env.Linkerd.ProxyEnv),
	}}
}

// reviewWorkload returns the warnings about the volumes of a pod or of its controller. It never has errors.
func reviewWorkload(data []byte) (_ policy.Object, isWorkload bool) {
	var head metav1.PartialObjectMetadata
	_ = exact.Unmarshal(data, &head) // after an error, the kind is empty and so not a workload's
	if !workloads.Known(yamldoc.Document{APIVersion: head.APIVersion, Kind: head.Kind}) {
		return policy.Object{}, false
	}
	o := policy.Object{Ref: policy.Ref{Kind: head.Kind, Name: cmp.Or(head.Name, head.GenerateName)}}
	for _, mistake := range volumes.CheckObject(data) {
		o.Warnings = append(o.Warnings, policy.Problem{Message: mistake})
	}
	return o, true
}

func (d *Controller) hookCluster() cluster { return d.settings.clusters[d.settings.webhookOf] }

// check returns the warnings that `chancery policy check` has for a valid object by itself.
func (d *Controller) check(o policy.Object) (errors, warnings []policy.Problem) {
	o.Warnings = nil // the webhook adds those
	if o.Ref.Group == linkerd.Group && o.Ref.Kind == linkerd.KindServerAuthorization {
		warnings = []policy.Problem{{Message: "ServerAuthorization is deprecated; `chancery policy convert` writes " +
			"the equivalent AuthorizationPolicy"}}
	}
	mesh := d.meshNow()
	if o.Authorization != nil && d.selectsOnlyGateways(&o.Target) {
		mesh.Paths = policy.PathMerge
	}
	for _, f := range lint.Run(lint.Input{Mesh: mesh, Objects: []policy.Object{o}}) {
		if f.ID != lint.TokenNotRequired && f.ID != lint.NoTokens { // these two depend on other objects
			warnings = append(warnings, policy.Problem{Field: f.Field, Message: f.Message})
		}
	}
	return nil, warnings
}

// selectsOnlyGateways reports whether a target has pods, and all of them normalize paths as gateways do.
func (d *Controller) selectsOnlyGateways(t *policy.Target) (some bool) {
	watch := d.mesh.proxies.Pods[d.hookCluster().name]
	if watch == nil {
		return false
	}
	for _, p := range watch.All() {
		if cmp.Or(t.Namespace, p.Namespace) != p.Namespace || !t.Selects(p.Labels) {
			continue
		}
		if w := (policy.Workload{Labels: p.Labels}); !w.Edge().StrictPaths {
			return false
		}
		some = true
	}
	return some
}

// Webhook returns the admission webhook, or nil if it is not configured. d may be nil.
func (d *Controller) Webhook() *webhook.Server {
	if d == nil {
		return nil
	}
	return d.hook
}

// unwritten returns the errors of cluster writes that have failed for at least minAge, or "".
func (d *Controller) unwritten(minAge time.Duration) string {
	var all []string
	for _, r := range d.readers {
		if why := r.unwritten(minAge); why != "" {
			all = append(all, why)
		}
	}
	if err := d.hook.Failure(minAge); err != nil {
		all = append(all, err.Error())
	}
	return strings.Join(all, "; ")
}
