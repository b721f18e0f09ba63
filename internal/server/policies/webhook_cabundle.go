package policies

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/internal/kube"
)

const (
	resource = "validatingwebhookconfigurations"
	patience = 10 * time.Second
)

// Connect returns a client for a kubeconfig, or for the pod's own cluster if it is empty.
func Connect(kubeconfig string) (*rest.Config, *http.Client, error) { return kube.Client(kubeconfig) }

// WebhookBundle maintains the caBundle of one ValidatingWebhookConfiguration, and changes nothing else.
type WebhookBundle struct {
	client *rest.RESTClient
	name   string
}

// NewReader returns the WebhookBundle of the named configuration, without contacting the API server.
func NewReader(cfg *rest.Config, client *http.Client, name string) (*WebhookBundle, error) {
	scheme := runtime.NewScheme()
	if err := admissionv1.AddToScheme(scheme); err != nil {
		return nil, err
	}
	c, err := kube.Group(cfg, client, scheme, admissionv1.SchemeGroupVersion)
	if err != nil {
		return nil, fmt.Errorf("creating a client for %s: %w", resource, err)
	}
	return &WebhookBundle{c, name}, nil
}

// step is one operation of a JSON patch.
type step struct {
	Op    string `json:"op"`
	Path  string `json:"path"`
	Value any    `json:"value"`
}

// Keep sets the caBundle of each webhook to the PEM roots, and reports whether any changed.
func (b *WebhookBundle) Keep(ctx context.Context, roots []byte) (changed bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	var o admissionv1.ValidatingWebhookConfiguration
	if err := b.client.Get().Resource(resource).Name(b.name).Do(ctx).Into(&o); err != nil {
		return false, b.explain(err)
	}
	steps := []step{{"test", "/metadata/resourceVersion", o.ResourceVersion}}
	for i := range o.Webhooks {
		if !bytes.Equal(o.Webhooks[i].ClientConfig.CABundle, roots) {
			steps = append(steps, step{"add", fmt.Sprintf("/webhooks/%d/clientConfig/caBundle", i), roots})
		}
	}
	if len(steps) == 1 {
		return false, nil
	}
	patch, err := json.Marshal(steps)
	if err != nil {
		return false, err
	}
	err = b.client.Patch(types.JSONPatchType).Resource(resource).Name(b.name).Body(patch).Do(ctx).Error()
	return true, b.explain(err)
}

func (b *WebhookBundle) explain(err error) error {
	switch {
	case err == nil:
		return nil
	case apierrors.IsNotFound(err):
		return fmt.Errorf(
			"ValidatingWebhookConfiguration %s does not exist, so the API server does not call the webhook: apply "+
				"deploy/kubernetes/policy/webhook.yaml", b.name)
	case apierrors.IsForbidden(err):
		return fmt.Errorf(
			"%w; the server's service account needs get and patch on it (deploy/kubernetes/policy/rbac.yaml)", err)
	}
	return fmt.Errorf("caBundle of ValidatingWebhookConfiguration %s: %w", b.name, err)
}
