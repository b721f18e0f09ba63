package preflight

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/kube"
)

const (
	requestTimeout = 15 * time.Second
	metadataOnly   = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1" // Accept: only the metadata
	tableOnly      = "application/json;as=Table;g=meta.k8s.io;v=v1"                 // Accept: a row for kubectl
)

// Cluster is a connection to an API server.
type Cluster struct {
	Host   string
	client rest.Interface
}

// Connect selects a cluster as kubectl does. Both arguments may be empty. It sends no request.
func Connect(kubeconfig, contextName string) (*Cluster, error) {
	config, client, err := kube.UserClient(kubeconfig, contextName, requestTimeout)
	if err != nil {
		return nil, err
	}
	return &Cluster{config.Host, client}, nil
}

// object is the metadata of a Kubernetes object. The types that the checks decode embed it.
type object struct {
	metav1.ObjectMeta `json:"metadata"`
}

// fields is a JSON object.
type fields = map[string]any

// get reports whether an object exists, and decodes it unless into is nil.
func (k *Cluster) get(ctx context.Context, path string, into any) (bool, error) {
	return found(do(ctx, k.client.Get().AbsPath(path), into))
}

// exists reports whether an object exists. It does not even fetch the object's metadata, because `kubectl apply` leaves
// a copy of a Secret's data there.
func (k *Cluster) exists(ctx context.Context, path string) (bool, error) {
	request := k.client.Get().AbsPath(path).SetHeader("Accept", tableOnly).Param("includeObject", "None")
	return found(do(ctx, request, nil))
}

// metadata returns nil if the object does not exist.
func (k *Cluster) metadata(ctx context.Context, path string) (*object, error) {
	o := new(object)
	ok, err := found(do(ctx, k.client.Get().AbsPath(path).SetHeader("Accept", metadataOnly), o))
	if !ok {
		return nil, err
	}
	return o, nil
}

// list reads a collection in pages. It is empty if the cluster lacks the resource.
func list[T any](ctx context.Context, k *Cluster, path string, query url.Values) ([]T, error) {
	var all []T
	for next := ""; ; {
		request := k.client.Get().AbsPath(path).Param("limit", "500").Param("continue", next)
		for key := range query {
			request.Param(key, query.Get(key))
		}
		var page struct {
			Metadata metav1.ListMeta
			Items    []T
		}
		if _, err := found(do(ctx, request, &page)); err != nil {
			return nil, err
		}
		all = append(all, page.Items...)
		if next = page.Metadata.Continue; next == "" {
			return all, nil
		}
	}
}

// ask posts to a resource that is never stored, such as an access review.
func (k *Cluster) ask(ctx context.Context, path string, body fields, into any) error {
	return post(ctx, k.client.Post().AbsPath(path), body, into)
}

// dryRun returns the error that creating an object would get.
func (k *Cluster) dryRun(ctx context.Context, path string, body fields) error {
	return post(ctx, k.client.Post().AbsPath(path).Param("dryRun", metav1.DryRunAll), body, nil)
}

func post(ctx context.Context, request *rest.Request, body fields, into any) error {
	data, err := json.Marshal(body)
	if err != nil {
		return err
	}
	return do(ctx, request.SetHeader("Content-Type", "application/json").Body(data), into)
}

// do sends a request, and decodes the JSON response unless into is nil.
func do(ctx context.Context, request *rest.Request, into any) error {
	result := request.Do(ctx)
	if err := result.Error(); err != nil || into == nil {
		return err
	}
	body, _ := result.Raw()
	if err := json.Unmarshal(body, into); err != nil {
		return fmt.Errorf("decoding %s: %w", request.URL().Path, err)
	}
	return nil
}

// found turns the error of a request into whether the object exists. NotFound is not returned as an error.
func found(err error) (bool, error) {
	if apierrors.IsNotFound(err) {
		return false, nil
	}
	return err == nil, err
}

// unauthorized reports whether the user lacks a permission. Admission control answers Forbidden too, so it looks for
// the authorizer's wording: `User "alice" cannot get resource ...`.
func unauthorized(err error) bool {
	return apierrors.IsForbidden(err) && strings.Contains(err.Error(), `" cannot `)
}

// denied reports whether admission control refused an object. Webhooks and policies choose their own status code.
func denied(err error) bool {
	return err != nil && !unauthorized(err) &&
		(apierrors.IsForbidden(err) || strings.Contains(err.Error(), " denied "))
}

// corePath returns the path of a namespaced object, or with no name that of its collection.
func corePath(resource, namespace, name string) string {
	return "/api/v1/namespaces/" + namespace + "/" + resource + "/" + name
}

func namespacePath(name string) string { return "/api/v1/namespaces/" + name }
