package inject

import (
	"maps"
	"math"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

// computeResources decide a pod's QoS class, and are those that spec.resources can share among containers.
var computeResources = []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory}

// milli returns a quantity in thousandths. It is approximate above terabytes, because exact arithmetic expands any
// exponent.
func milli(q resource.Quantity) int64 {
	if f := q.AsApproximateFloat64(); f > 0 {
		return int64(math.Round(min(f*1000, maxMilli)))
	}
	return 0
}

// maxMilli is 100 terabytes. The sum of a few such amounts fits into an int64.
const maxMilli = 1e17

// ownContainers returns the pod's init containers and containers, without the injected ones.
func ownContainers(pod *corev1.Pod) []corev1.Container {
	return slices.DeleteFunc(slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers), isInjected)
}

// guaranteed reports whether a pod's own containers qualify for the QoS class Guaranteed.
func guaranteed(pod *corev1.Pod) bool {
	own := ownContainers(pod)
	for _, c := range own {
		for _, name := range computeResources {
			limit := milli(c.Resources.Limits[name])
			if request, ok := c.Resources.Requests[name]; limit == 0 || (ok && milli(request) != limit) {
				return false
			}
		}
	}
	return len(own) > 0
}

// setResources gives the injected containers their requests and limits, and keeps what other admission steps changed.
// In a Guaranteed pod, their requests equal their limits, unless the annotations ask otherwise. The annotations do not
// apply to chancery-drain.
func setResources(
	pod *corev1.Pod, containers []corev1.Container, annotated corev1.ResourceRequirements,
	namespace func() *constraints,
) {
	isGuaranteed := guaranteed(pod)
	for i := range containers {
		c := &containers[i]
		if changed := earlier(pod, c.Name); changed != nil {
			*c = merge(*changed, *c)
		} else {
			if isGuaranteed {
				setMissing(&c.Resources.Limits, namespace().modestLimits(c))
			}
			namespace().fit(c)
		}
		wanted := annotated
		if c.Name == drainContainer {
			wanted = corev1.ResourceRequirements{}
		}
		override(c, wanted)
		if !isGuaranteed {
			continue
		}
		setMissing(&c.Resources.Limits, requiredLimits(c)) // a later webhook may have made the pod Guaranteed
		for _, name := range computeResources {
			if !burstable(wanted, name) {
				set(&c.Resources.Requests, name, c.Resources.Limits[name])
			}
		}
	}
}

// burstable reports whether a pod's annotations ask for a request below the limit.
func burstable(annotated corev1.ResourceRequirements, name corev1.ResourceName) bool {
	request, ok := annotated.Requests[name]
	return ok && milli(request) < milli(annotated.Limits[name])
}

// requiredLimits returns the limits of a container that must have some.
func requiredLimits(c *corev1.Container) corev1.ResourceList {
	cpu := "500m"
	memory := "512Mi"
	if c.Name == drainContainer {
		cpu = "100m"
		memory = "128Mi"
	}
	return corev1.ResourceList{
		corev1.ResourceCPU: resource.MustParse(cpu), corev1.ResourceMemory: resource.MustParse(memory),
	}
}

// modestLimits returns the limits for a container of a Guaranteed pod, which also requests them. A LimitRange's default
// counts only if it is lower than requiredLimits, because it may reserve whole cores for each sidecar.
func (c *constraints) modestLimits(container *corev1.Container) corev1.ResourceList {
	limits := requiredLimits(container)
	for _, item := range c.containerRanges() {
		for name, q := range item.Default {
			lower(limits, name, q)
		}
	}
	return limits
}

// proxyShare returns the sums of the two sidecars' requests and limits, in thousandths. As in the API server, a missing
// request is the limit. A missing limit counts as the request. chancery-init needs no more than the proxy, and exits
// before it starts.
func proxyShare(containers []corev1.Container, name corev1.ResourceName) (request, limit int64) {
	for _, c := range containers {
		if c.Name != proxyContainer && c.Name != drainContainer {
			continue
		}
		requested, ok := c.Resources.Requests[name]
		if !ok {
			requested = c.Resources.Limits[name]
		}
		request += milli(requested)
		limit += max(milli(requested), milli(c.Resources.Limits[name]))
	}
	return request, limit
}

// raisePodResources adds the proxy's share to pod-level resources, so that the application keeps its own. A proxy
// that the pod already has, from an earlier call or as a copy, was counted before.
func raisePodResources(pod *corev1.Pod, containers []corev1.Container) (ops []operation) {
	if pod.Spec.Resources == nil {
		return nil
	}
	requests := maps.Clone(pod.Spec.Resources.Requests)
	limits := maps.Clone(pod.Spec.Resources.Limits)
	for _, name := range computeResources {
		oldRequests, oldLimits := proxyShare(pod.Spec.InitContainers, name)
		newRequests, newLimits := proxyShare(containers, name)
		moreRequest := newRequests - oldRequests
		moreLimit := max(moreRequest, newLimits-oldLimits)
		if limit, ok := limits[name]; ok {
			// The API server may yet default the request: to the limit, but only if no container has a request.
			hasRequest := func(c corev1.Container) bool {
				_, ok := c.Resources.Requests[name]
				return ok
			}
			if !slices.ContainsFunc(ownContainers(pod), hasRequest) {
				setMissing(&requests, corev1.ResourceList{name: limit})
			}
			if milli(requests[name]) == milli(limit) {
				moreRequest = moreLimit // to keep the QoS class
			}
		}
		add(requests, name, moreRequest)
		add(limits, name, moreLimit)
	}
	if len(requests) > 0 {
		ops = append(ops, operation{"add", "/spec/resources/requests", requests})
	}
	if len(limits) > 0 {
		ops = append(ops, operation{"add", "/spec/resources/limits", limits})
	}
	return ops
}

// add raises a value that is set by some thousandths.
func add(list corev1.ResourceList, name corev1.ResourceName, more int64) {
	if q, ok := list[name]; ok && more > 0 && milli(q) < maxMilli {
		list[name] = *resource.NewMilliQuantity(milli(q)+more, q.Format)
	}
}
