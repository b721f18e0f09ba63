package inject

import (
	"context"
	"math"
	"time"

	"golang.org/x/time/rate"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/runtime"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/kube"
)

const (
	// readTimeout leaves time to answer before the API server gives up on the webhook.
	readTimeout = 3 * time.Second
	// readRate limits the pods a second that cause API calls, because the webhook is unauthenticated.
	readRate = 200
)

// constraints are what a namespace demands of each container's resources.
type constraints struct {
	ranges corev1.LimitRangeList
	quotas corev1.ResourceQuotaList
}

// constraintReader reads a namespace's constraints for each pod, from the API server's cache. A watch would keep those
// of all namespaces.
type constraintReader struct {
	core *rest.RESTClient
	rate *rate.Limiter
}

// ReadConstraints makes the injected containers fit each namespace's LimitRanges and ResourceQuotas. Call it before
// serving.
func (in *Injector) ReadConstraints(cluster *kube.API) {
	scheme := runtime.NewScheme()
	utilruntime.Must(corev1.AddToScheme(scheme))
	in.reader = &constraintReader{cluster.Group(scheme, corev1.SchemeGroupVersion), rate.NewLimiter(readRate, readRate)}
}

// read lists a namespace's LimitRanges and ResourceQuotas. A nil reader finds none.
func (r *constraintReader) read(ctx context.Context, namespace string) (c constraints, _ error) {
	if r == nil || namespace == "" {
		return c, nil
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	if err := r.rate.Wait(ctx); err != nil {
		return c, err
	}
	list := func(resource string, into runtime.Object) error {
		return r.core.Get().Namespace(namespace).Resource(resource).Param("resourceVersion", "0").Do(ctx).Into(into)
	}
	if err := list("limitranges", &c.ranges); err != nil {
		return c, err
	}
	err := list("resourcequotas", &c.quotas)
	return c, err
}

// containerRanges returns the items of the LimitRanges that apply to containers.
func (c *constraints) containerRanges() (items []corev1.LimitRangeItem) {
	for _, limits := range c.ranges.Items {
		for _, item := range limits.Spec.Limits {
			if item.Type == corev1.LimitTypeContainer {
				items = append(items, item)
			}
		}
	}
	return items
}

// fit changes a container's resources as little as it takes to be admitted.
func (c *constraints) fit(container *corev1.Container) {
	r := &container.Resources
	items := c.containerRanges()
	for _, item := range items { // Kubernetes would add these later, even below the request
		setMissing(&r.Limits, item.Default)
		setMissing(&r.Requests, item.DefaultRequest)
	}
	c.addRequired(container)
	shrinkHelper(container)
	for _, item := range items {
		for name, least := range item.Min {
			raise(r.Requests, name, least)
			raise(r.Limits, name, least)
		}
		for name, most := range item.Max {
			lower(r.Limits, name, most)
		}
	}
	for name, limit := range r.Limits {
		for _, item := range items {
			if ratio, ok := item.MaxLimitRequestRatio[name]; ok {
				raise(r.Requests, name, leastRequest(name, limit, ratio))
			}
		}
		lower(r.Requests, name, limit)
	}
}

// addRequired sets the values without which a quota rejects a container.
func (c *constraints) addRequired(container *corev1.Container) {
	r := &container.Resources
	limits := requiredLimits(container)
	for _, quota := range c.quotas.Items {
		for key := range quota.Spec.Hard {
			switch key {
			case corev1.ResourceLimitsCPU:
				setMissing(&r.Limits, corev1.ResourceList{corev1.ResourceCPU: limits[corev1.ResourceCPU]})
			case corev1.ResourceLimitsMemory:
				setMissing(&r.Limits, corev1.ResourceList{corev1.ResourceMemory: limits[corev1.ResourceMemory]})
			case corev1.ResourceCPU, corev1.ResourceRequestsCPU:
				setMissing(&r.Requests, corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("10m")})
			case corev1.ResourceMemory, corev1.ResourceRequestsMemory:
				setMissing(&r.Requests, corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("32Mi")})
			}
		}
	}
}

// setMissing adds the defaults that a list has no value for.
func setMissing(list *corev1.ResourceList, defaults corev1.ResourceList) {
	for name, q := range defaults {
		if _, ok := (*list)[name]; !ok {
			set(list, name, q)
		}
	}
}

// leastRequest returns the smallest request that a limit allows under a LimitRange's maxLimitRequestRatio.
func leastRequest(name corev1.ResourceName, limit, ratio resource.Quantity) resource.Quantity {
	least := limit.AsApproximateFloat64() / max(1, ratio.AsApproximateFloat64())
	if name == corev1.ResourceCPU {
		return *resource.NewMilliQuantity(int64(math.Ceil(least*1000)), resource.DecimalSI)
	}
	return *resource.NewQuantity(int64(math.Ceil(least)), resource.BinarySI)
}
