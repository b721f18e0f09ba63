package bootstrap

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/ca/store/kubestore"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/names"
)

// cluster makes the API requests of this package.
type cluster struct {
	core   rest.Interface
	config kubestore.Config
}

// connect returns a client for the cluster that holds the state. It sends no request.
func connect(c kubestore.Config) (*cluster, error) {
	cfg, client, err := kube.Client(c.Kubeconfig)
	if err != nil {
		return nil, err
	}
	scheme := runtime.NewScheme()
	scheme.AddKnownTypes(corev1.SchemeGroupVersion, &corev1.Secret{}, &corev1.SecretList{}, &corev1.Namespace{},
		&corev1.PersistentVolumeClaim{}, &corev1.ConfigMap{})
	metav1.AddToGroupVersion(scheme, corev1.SchemeGroupVersion)
	core, err := kube.Group(cfg, &http.Client{
		Transport: client.Transport, Timeout: 30 * time.Second,
	}, scheme, corev1.SchemeGroupVersion)
	c.Name = cmp.Or(c.Name, kubestore.DefaultName)
	return &cluster{core, c}, err
}

// get reports whether an object exists, and decodes it unless into is nil.
func (k *cluster) get(ctx context.Context, resource, namespace, name string, into runtime.Object) (bool, error) {
	result := k.core.Get().NamespaceIfScoped(namespace, namespace != "").Resource(resource).Name(name).Do(ctx)
	err := result.Error()
	if err == nil && into != nil {
		err = result.Into(into)
	}
	if err != nil && !apierrors.IsNotFound(err) {
		return false, fmt.Errorf("reading %s %s/%s: %w", resource, namespace, name, err)
	}
	return err == nil, nil
}

// create creates an object unless it exists.
func (k *cluster) create(ctx context.Context, resource, namespace string, o runtime.Object) error {
	err := k.core.Post().NamespaceIfScoped(namespace, namespace != "").Resource(resource).Body(o).Do(ctx).Error()
	if err != nil && !apierrors.IsAlreadyExists(err) {
		return fmt.Errorf("creating %s: %w", resource, err)
	}
	return nil
}

// state reports whether the state's Secret holds a CA, and whether it has the marker by which Prepare allows Init to
// create one.
func (k *cluster) state(ctx context.Context) (hasCA, marked bool, err error) {
	s := new(corev1.Secret)
	_, err = k.get(ctx, "secrets", k.config.Namespace, k.config.Name, s)
	return len(s.Data) > 0, s.Annotations[names.Marker] == "true", err
}

// createState creates the namespace and the empty objects of the state. They belong to no Helm release, so neither an
// uninstall nor a rollback deletes them.
func (k *cluster) createState(ctx context.Context) error {
	if err := k.createNamespace(ctx); err != nil {
		return err
	}
	st, err := kubestore.Create(ctx, k.config, nil)
	if err != nil {
		return err
	}
	st.Close()
	return k.setMarker(ctx, "true")
}

// createNamespace creates the state's namespace unless it exists. Helm's hook may only create namespaces, and the Job
// of a rendered chart may only read this one.
func (k *cluster) createNamespace(ctx context.Context) error {
	found, err := k.get(ctx, "namespaces", "", k.config.Namespace, nil)
	if found || (err != nil && !apierrors.IsForbidden(err)) {
		return err
	}
	err = k.create(ctx, "namespaces", "", &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{
		Name: k.config.Namespace, Labels: map[string]string{"pod-security.kubernetes.io/enforce": "restricted"},
	}})
	// The hook of an upgrade may create namespaces only if this one is missing, so a refusal means that it exists.
	if apierrors.IsForbidden(err) {
		return nil
	}
	return err
}

// setMarker sets the marker of the state's Secret to "true", or removes it if value is nil.
func (k *cluster) setMarker(ctx context.Context, value any) error {
	return k.annotate(ctx, k.config.Namespace, k.config.Name, map[string]any{names.Marker: value})
}

// annotate sets annotations of a Secret; nil removes one.
func (k *cluster) annotate(ctx context.Context, namespace, name string, annotations map[string]any) error {
	return k.patch(ctx, namespace, name, map[string]any{"metadata": map[string]any{"annotations": annotations}})
}

// patch applies a JSON merge patch to a Secret.
func (k *cluster) patch(ctx context.Context, namespace, name string, fields map[string]any) error {
	patch, err := json.Marshal(fields)
	if err == nil {
		err = k.core.Patch(types.MergePatchType).Namespace(namespace).Resource("secrets").Name(name).Body(patch).
			Do(ctx).Error()
	}
	if err != nil {
		return fmt.Errorf("updating Secret %s/%s: %w", namespace, name, err)
	}
	return nil
}
