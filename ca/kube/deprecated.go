// Package kube forwards to internal/kube.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package kube

import (
	"net/http"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/rest"

	"k8s.io/apimachinery/pkg/runtime/serializer"

	"github.com/chancery-project/chancery/internal/kube"
)

// Deprecated: Config is not supported API.
func Config(path string) (*rest.Config, error) {
	return kube.Config(path)
}

// Deprecated: Client is not supported API.
func Client(path string) (*rest.Config, *http.Client, error) {
	return kube.Client(path)
}

// Deprecated: Group is not supported API.
func Group(cfg *rest.Config, client *http.Client, scheme *runtime.Scheme, gv schema.GroupVersion, path string) (*rest.RESTClient, error) {
	c := rest.CopyConfig(cfg)
	c.QPS = -1
	c.GroupVersion = &gv
	c.APIPath = path
	c.NegotiatedSerializer = serializer.NewCodecFactory(scheme).WithoutConversion()
	return rest.RESTClientForConfigAndClient(c, client)
}
