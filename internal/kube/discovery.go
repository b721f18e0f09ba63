package kube

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"
)

// confirmAbsent returns nil only if API discovery confirms that the kind is served in no version. A proxy in front of
// the API server can also return 404, and that must not remove restrictions.
func confirmAbsent(ctx context.Context, client rest.Interface, k *Kind, cause error) error {
	var groups metav1.APIGroupList
	if err := discover(ctx, client, "/apis", "APIGroupList", &groups); err != nil {
		return err
	}
	for _, g := range groups.Groups {
		if g.Name != k.Group {
			continue
		}
		for _, v := range g.Versions {
			switch found, err := Advertised(ctx, client, v.GroupVersion, k.Resource); {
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
	var all metav1.APIResourceList
	err := discover(ctx, client, "/apis/"+groupVersion, "APIResourceList", &all)
	return slices.ContainsFunc(all.APIResources, func(r metav1.APIResource) bool { return r.Name == resource }), err
}

func discover(ctx context.Context, client rest.Interface, path, kind string, into any) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	body, err := client.Get().AbsPath(path).SetHeader("Accept", runtime.ContentTypeJSON).Do(ctx).Raw()
	if err != nil {
		return fmt.Errorf("API discovery: %w", err)
	}
	var what metav1.TypeMeta
	if err := errors.Join(json.Unmarshal(body, &what), json.Unmarshal(body, into)); err != nil || what.Kind != kind {
		return fmt.Errorf("API discovery: the response from %s is not a valid %s", path, kind)
	}
	return nil
}
