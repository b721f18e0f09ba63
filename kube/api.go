package kube

import (
	"context"
	"net/http"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/internal/collect"
)

// Kind is a kind of object, and the Go type that it is decoded into.
type Kind struct {
	Group, Kind, Resource string
	versions              []string       // in order of preference
	object, list          runtime.Object // an empty object and an empty list
	protobuf              bool           // it is built into Kubernetes, and is served in protobuf
}

// The kinds that several parts of a server read. Every API server has them.
var (
	Services   = builtIn("", "Service", "services", &corev1.Service{}, &corev1.ServiceList{})
	Namespaces = builtIn("", "Namespace", "namespaces", &corev1.Namespace{}, &corev1.NamespaceList{})
	ConfigMaps = builtIn("", "ConfigMap", "configmaps", &corev1.ConfigMap{}, &corev1.ConfigMapList{})
	Nodes      = builtIn("", "Node", "nodes", &corev1.Node{}, &corev1.NodeList{})
	Slices     = builtIn(discoveryv1.GroupName, "EndpointSlice", "endpointslices",
		&discoveryv1.EndpointSlice{}, &discoveryv1.EndpointSliceList{})
)

func builtIn(group, kind, resource string, object, list runtime.Object) *Kind {
	return &Kind{group, kind, resource, []string{"v1"}, object, list, true}
}

// JSONKind returns a kind whose objects are decoded from JSON into a *T, which must be a runtime.Object.
func JSONKind[T any](group, kind, resource string, versions ...string) *Kind {
	return &Kind{group, kind, resource, versions, any(new(T)).(runtime.Object), new(listOf[T]), false}
}

// listOf is the list type of a JSONKind.
type listOf[T any] struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata"`
	Items           []T `json:"items"`
}

func (l *listOf[T]) DeepCopyObject() runtime.Object { return new(*l) }

// API is a server's one client of a cluster. However many parts of the server read a kind through it, the API server
// sees one watch, and each object is decoded once.
type API struct {
	config *rest.Config
	client *http.Client
	shared map[*Kind]*sharedWatch
	recent *recentDiscovery
}

// NewAPI returns an API. It sends no request.
func NewAPI(config *rest.Config, client *http.Client) (*API, error) {
	_, err := Group(config, client, runtime.NewScheme(), corev1.SchemeGroupVersion)
	shared := map[*Kind]*sharedWatch{Services: {}, Namespaces: {}, Nodes: {}, Slices: {}}
	for _, k := range CallerKinds {
		shared[k] = new(sharedWatch)
	}
	return &API{config, client, shared, &recentDiscovery{byPath: map[string]discovered{}}}, err
}

// Connect returns the API of the cluster that a kubeconfig names; see Config. It sends no request.
func Connect(path string) (*API, error) {
	config, client, err := Client(path)
	if err != nil {
		return nil, err
	}
	return NewAPI(config, client)
}

// Client returns a copy of the cluster's config, and the HTTP client that all requests share.
func (a *API) Client() (*rest.Config, *http.Client) { return rest.CopyConfig(a.config), a.client }

// Group returns a REST client for one API group and version, whose types the scheme must know.
func (a *API) Group(scheme *runtime.Scheme, gv schema.GroupVersion) *rest.RESTClient {
	client, _ := Group(a.config, a.client, scheme, gv) // only the config can be wrong, and NewAPI has checked it
	return client
}

// Watch points w at all objects of a kind that every API server has, and returns it. Its callbacks must not modify the
// objects, nor block for long, because other readers get the same ones in turn.
func (a *API) Watch(k *Kind, w *Watch) *Watch { return a.bind(k, k.versions[0], w) }

// WatchKind points a KindWatch at a kind. It calls newWatch for the callbacks of each version.
func (a *API) WatchKind(k *Kind, w *KindWatch, newWatch func() *Watch) {
	for _, version := range k.versions {
		w.Versions = append(w.Versions, a.bind(k, version, newWatch()))
	}
	w.NotFound = func(ctx context.Context, err error) error {
		if k.protobuf { // a built-in kind is never absent
			return err
		}
		return discoveryOf(w.Versions[0].Client).confirmAbsent(ctx, k, err)
	}
	w.stillAbsent = func(ctx context.Context) bool {
		return a.recent.of(discoveryOf(w.Versions[0].Client)).confirmAbsent(ctx, k, nil) == nil
	}
}

// bind points w at one version of a kind, and returns it.
func (a *API) bind(k *Kind, version string, w *Watch) *Watch {
	config := rest.CopyConfig(a.config)
	if !k.protobuf {
		config.ContentType = runtime.ContentTypeJSON
		config.AcceptContentTypes = runtime.ContentTypeJSON
	}
	gv := schema.GroupVersion{Group: k.Group, Version: version}
	w.Scheme = runtime.NewScheme()
	w.Scheme.AddKnownTypeWithName(gv.WithKind(k.Kind), k.object)
	w.Scheme.AddKnownTypeWithName(gv.WithKind(k.Kind+"List"), k.list)
	metav1.AddToGroupVersion(w.Scheme, gv)
	w.Client, _ = Group(config, a.client, w.Scheme, gv) // only the config can be wrong, and NewAPI has checked it
	w.Resource = k.Resource
	w.Object = k.object
	w.List = k.list.DeepCopyObject
	w.shared = a.shared[k]
	return w
}

// kept carries a reader's own form of an object through a Watch.
type kept[T any] struct {
	metav1.TypeMeta
	Value T
}

// DeepCopyObject implements runtime.Object. The value is immutable.
func (k *kept[T]) DeepCopyObject() runtime.Object { return k }

// Reader receives objects in a form of its own.
type Reader[T any] struct {
	// Parse reduces an object to the reader's form. Put, Drop and Replace are called as those of a Watch are.
	Parse     func(runtime.Object) T
	Put, Drop func(T)
	Replace   func([]T)
}

// Attach sets the callbacks of w, and returns it.
func (r Reader[T]) Attach(w *Watch) *Watch {
	w.Trim = func(o runtime.Object) runtime.Object {
		if _, parsed := o.(*kept[T]); parsed {
			return o
		}
		return &kept[T]{Value: r.Parse(o)}
	}
	w.Put = func(o runtime.Object) { r.Put(o.(*kept[T]).Value) }
	w.Drop = func(o runtime.Object) { r.Drop(o.(*kept[T]).Value) }
	w.Replace = func(list []runtime.Object) {
		r.Replace(collect.Map(list, func(o runtime.Object) T { return o.(*kept[T]).Value }))
	}
	return w
}
