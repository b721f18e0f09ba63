package kube

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"
)

// discoveryAge is how long the watches of absent kinds share a response of API discovery.
const discoveryAge = 12 * time.Second

// discovery fetches a path of the API server's discovery, such as /apis.
type discovery func(ctx context.Context, path string) ([]byte, error)

func discoveryOf(client rest.Interface) discovery {
	return func(ctx context.Context, path string) ([]byte, error) {
		ctx, cancel := context.WithTimeout(ctx, probeTimeout)
		defer cancel()
		return client.Get().AbsPath(path).SetHeader("Accept", runtime.ContentTypeJSON).Do(ctx).Raw()
	}
}

// recentDiscovery keeps the responses of API discovery for discoveryAge.
type recentDiscovery struct {
	mu     sync.Mutex // guards byPath, and is held during a request
	byPath map[string]discovered
}

type discovered struct {
	at   time.Time
	body []byte
	err  error
}

// of returns a discovery that answers from the cache, and calls get for a path that is missing or too old.
func (r *recentDiscovery) of(get discovery) discovery {
	return func(ctx context.Context, path string) ([]byte, error) {
		r.mu.Lock()
		defer r.mu.Unlock()
		d := r.byPath[path]
		if time.Since(d.at) >= discoveryAge {
			d.at = time.Now()
			d.body, d.err = get(ctx, path)
			r.byPath[path] = d
		}
		return d.body, d.err
	}
}

// confirmAbsent returns nil only if API discovery confirms that the kind is served in no version. A 404 alone is not
// enough: a proxy in front of the API server can also return one, and taking the kind for absent would drop the
// restrictions of its objects. cause is the error of the list.
func (get discovery) confirmAbsent(ctx context.Context, k *Kind, cause error) error {
	var groups metav1.APIGroupList
	if err := get.decode(ctx, "/apis", "APIGroupList", &groups); err != nil {
		return err
	}
	for _, g := range groups.Groups {
		if g.Name != k.Group {
			continue
		}
		for _, v := range g.Versions {
			switch found, err := get.advertised(ctx, v.GroupVersion, k.Resource); {
			case err != nil:
				return err
			case found:
				return fmt.Errorf("the API server advertises %s in %s but does not list them: %w",
					k.Resource, v.GroupVersion, cause)
			}
		}
	}
	return nil
}

// Advertised reports whether API discovery lists a resource or subresource.
func Advertised(ctx context.Context, client rest.Interface, groupVersion, resource string) (bool, error) {
	return discoveryOf(client).advertised(ctx, groupVersion, resource)
}

func (get discovery) advertised(ctx context.Context, groupVersion, resource string) (bool, error) {
	var all metav1.APIResourceList
	err := get.decode(ctx, "/apis/"+groupVersion, "APIResourceList", &all)
	return slices.ContainsFunc(all.APIResources, func(r metav1.APIResource) bool { return r.Name == resource }), err
}

// decode fetches a path, and checks that the response has the expected kind.
func (get discovery) decode(ctx context.Context, path, kind string, into any) error {
	body, err := get(ctx, path)
	if err != nil {
		return fmt.Errorf("API discovery: %w", err)
	}
	var what metav1.TypeMeta
	if err := errors.Join(json.Unmarshal(body, &what), json.Unmarshal(body, into)); err != nil || what.Kind != kind {
		return fmt.Errorf("API discovery: the response from %s is not a valid %s", path, kind)
	}
	return nil
}
