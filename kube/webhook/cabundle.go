package webhook

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/kube"
)

const requestTimeout = 10 * time.Second

// Configuration names a webhook configuration.
type Configuration struct {
	Kind string // ValidatingWebhookConfiguration or MutatingWebhookConfiguration
	Name string
	// Manifest and RBAC tell the operator where the object and the permissions on it are defined.
	Manifest, RBAC string
}

// Bundle maintains the caBundle of one webhook configuration, and changes nothing else.
type Bundle struct {
	client *rest.RESTClient
	Configuration
}

// NewBundle returns the Bundle of a configuration, without contacting the API server.
func NewBundle(cluster *kube.API, of Configuration) *Bundle {
	scheme := runtime.NewScheme()
	utilruntime.Must(admissionv1.AddToScheme(scheme))
	return &Bundle{cluster.Group(scheme, admissionv1.SchemeGroupVersion), of}
}

// Step is one operation of a JSON patch.
type Step struct {
	Op    string `json:"op"`
	Path  string `json:"path"`
	Value any    `json:"value"`
}

// Keep sets the caBundle of each webhook to the PEM roots, and reports whether any changed.
func (b *Bundle) Keep(ctx context.Context, roots []byte) (changed bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	resource := strings.ToLower(b.Kind) + "s"
	result := b.client.Get().Resource(resource).Name(b.Name).SetHeader("Accept", "application/json").Do(ctx)
	if err := result.Error(); err != nil {
		return false, b.explain(err)
	}
	var o admissionv1.ValidatingWebhookConfiguration // the fields used here are the same in both kinds
	data, _ := result.Raw()
	if err := json.Unmarshal(data, &o); err != nil {
		return false, b.explain(err)
	}
	steps := []Step{{"test", "/metadata/resourceVersion", o.ResourceVersion}}
	for i := range o.Webhooks {
		if !bytes.Equal(o.Webhooks[i].ClientConfig.CABundle, roots) {
			steps = append(steps, Step{"add", fmt.Sprintf("/webhooks/%d/clientConfig/caBundle", i), roots})
		}
	}
	if len(steps) == 1 {
		return false, nil
	}
	patch, err := json.Marshal(steps)
	if err != nil {
		return false, err
	}
	err = b.client.Patch(types.JSONPatchType).Resource(resource).Name(b.Name).Body(patch).Do(ctx).Error()
	return true, b.explain(err)
}

// explain adds the remedy to an error of the API server.
func (b *Bundle) explain(err error) error {
	switch {
	case err == nil:
		return nil
	case apierrors.IsNotFound(err):
		return fmt.Errorf("%s %s does not exist, so the API server does not call the webhook: apply %s",
			b.Kind, b.Name, b.Manifest)
	case apierrors.IsForbidden(err):
		return fmt.Errorf("%w; the server's service account needs get and patch on it (%s)", err, b.RBAC)
	}
	return fmt.Errorf("caBundle of %s %s: %w", b.Kind, b.Name, err)
}
