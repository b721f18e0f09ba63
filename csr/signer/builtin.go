package signer

import (
	"context"
	"fmt"
	"log/slog"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/kube"
)

// api describes one of the two request APIs in the group certificates.k8s.io.
type api interface {
	resource() string
	empty() runtime.Object
	list() runtime.Object
	read(o runtime.Object) Request
	// decide signs or refuses a request.
	decide(ctx context.Context, o runtime.Object) (*Signed, *Refusal)
	// withStatus returns the object with the decision in its status. A nil Signed means a final refusal.
	withStatus(o runtime.Object, s *Signed, r *Refusal) runtime.Object
}

// builtInKind is the Kind of an api's requests for one signer name.
type builtInKind struct {
	api    api
	signer string
	client rest.Interface
	scheme *runtime.Scheme
	logger *slog.Logger
}

// Resource implements Kind.
func (k builtInKind) Resource() string { return k.api.resource() }

// Watch implements Kind.
func (k builtInKind) Watch(r kube.Reader[Request]) Source {
	r.Parse = k.api.read
	return r.Attach(&kube.Watch{
		Client: k.client, Scheme: k.scheme, Resource: k.Resource(), Fields: "spec.signerName=" + k.signer,
		Object: k.api.empty(), List: k.api.list, Logger: k.logger,
		Hint: func(err error) error { return hint(err, k.Resource(), k.signer) },
	})
}

// Decide implements Kind.
func (k builtInKind) Decide(ctx context.Context, object any) (*Signed, *Refusal) {
	return k.api.decide(ctx, object.(runtime.Object))
}

// Write implements Kind. These APIs have no condition for a pending request.
func (k builtInKind) Write(ctx context.Context, object any, s *Signed, r *Refusal) error {
	if r != nil && !r.Final {
		return nil
	}
	body := k.api.withStatus(object.(runtime.Object), s, r)
	at := k.api.read(body)
	err := k.client.Put().NamespaceIfScoped(at.Namespace, at.Namespace != "").Resource(k.Resource()).Name(at.Name).
		SubResource("status").Body(body).Do(ctx).Error()
	return hint(err, k.Resource(), k.signer)
}

// hint adds the missing permissions to an error.
func hint(err error, resource, signer string) error {
	switch {
	case apierrors.IsForbidden(err),
		apierrors.IsInvalid(err) && strings.Contains(err.Error(), `not permitted to "sign"`):
		return fmt.Errorf(
			"%w; the server's service account needs permission to list and watch %s, to update %s/status, and the "+
				"verb sign on signers %s, all in certificates.k8s.io, as in deploy/kubernetes/signing/rbac.yaml",
			err, resource, resource, signer)
	case apierrors.IsNotFound(err):
		return fmt.Errorf("%w; the API server must serve certificates.k8s.io/v1 %s (Kubernetes 1.37)", err, resource)
	}
	return err
}
