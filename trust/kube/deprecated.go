// Package kube forwards to internal/kube.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package kube

import (
	"net/http"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/internal/kube"
)

// Deprecated: Group is not supported API.
func Group(cfg *rest.Config, client *http.Client, scheme *runtime.Scheme, gv schema.GroupVersion) (*rest.RESTClient, error) {
	return kube.Group(cfg, client, scheme, gv)
}

// Deprecated: ErrNotListed is not supported API.
var ErrNotListed = kube.ErrNotListed

// Deprecated: Watch is not supported API.
type Watch = kube.Watch
