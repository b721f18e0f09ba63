package kube

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// confirmAbsent returns nil only if API discovery confirms that the kind is served in no version. A proxy in front of
// the API server can also return 404, and that must not remove policies.
func (f *feed) confirmAbsent(ctx context.Context, _ error) error {
	var groups metav1.APIGroupList
	if err := f.discover(ctx, "/apis", "APIGroupList", &groups); err != nil {
		return err
	}
	for _, g := range groups.Groups {
		if g.Name != f.kind.Group {
			continue
		}
		for _, v := range g.Versions {
			switch found, err := f.advertised(ctx, v.GroupVersion, f.kind.Resource); {
			case err != nil:
				return err
			case found:
				return fmt.Errorf("the API server advertises %s in %s but returns not found for them",
					f.kind.Resource, v.GroupVersion)
			}
		}
	}
	return nil
}

// advertised reports whether API discovery lists a resource or subresource.
func (f *feed) advertised(ctx context.Context, groupVersion, resource string) (bool, error) {
	var all metav1.APIResourceList
	err := f.discover(ctx, "/apis/"+groupVersion, "APIResourceList", &all)
	return slices.ContainsFunc(all.APIResources, func(r metav1.APIResource) bool { return r.Name == resource }), err
}

func (f *feed) discover(ctx context.Context, path, kind string, into any) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	client := f.watch.Versions[0].Client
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
