package inject

import (
	"cmp"
	"fmt"
	"regexp"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/chancery-project/chancery/internal/collect"
)

// Annotations of a pod that set the proxy's resources.
const (
	cpuRequest    = annotationPrefix + "proxy-cpu-request"
	cpuLimit      = annotationPrefix + "proxy-cpu-limit"
	memoryRequest = annotationPrefix + "proxy-memory-request"
	memoryLimit   = annotationPrefix + "proxy-memory-limit"
)

// annotatedResources describes the annotations of each resource. Their syntax is stricter than that of Kubernetes: 128m
// of memory is a typo, and an exponent costs time to expand.
var annotatedResources = []struct {
	name           corev1.ResourceName
	request, limit string
	syntax         *regexp.Regexp
	example        string
	leastLimit     resource.Quantity
}{
	{corev1.ResourceCPU, cpuRequest, cpuLimit, regexp.MustCompile(`^(\d{1,7}m|\d{1,4}|\d{0,4}\.\d{1,3})$`),
		"100m or 1.5", resource.MustParse("10m")},
	{corev1.ResourceMemory, memoryRequest, memoryLimit, regexp.MustCompile(`^\d{1,13}(\.\d{1,3})?(k|Ki|[MG]i?)?$`),
		"128Mi or 1Gi", resource.MustParse("16Mi")},
}

// parseResourceAnnotations returns the requests and limits that a pod asks for.
func parseResourceAnnotations(annotations map[string]string) (corev1.ResourceRequirements, error) {
	r := corev1.ResourceRequirements{Requests: corev1.ResourceList{}, Limits: corev1.ResourceList{}}
	for _, a := range annotatedResources {
		parse := func(key string, into corev1.ResourceList) error {
			value, ok := annotations[key]
			if ok && !a.syntax.MatchString(value) {
				return fmt.Errorf("annotation %s: %.40q is not a quantity such as %s", key, value, a.example)
			} else if ok {
				into[a.name] = resource.MustParse(value)
			}
			return nil
		}
		if err := cmp.Or(parse(a.request, r.Requests), parse(a.limit, r.Limits)); err != nil {
			return r, err
		}
		limit, ok := r.Limits[a.name]
		if ok && less(limit, a.leastLimit) {
			return r, fmt.Errorf("annotation %s: the proxy needs at least %s", a.limit, &a.leastLimit)
		}
		if ok && less(limit, r.Requests[a.name]) {
			return r, fmt.Errorf("annotation %s is less than %s", a.limit, a.request)
		}
	}
	return r, nil
}

// override applies a pod's annotations to a container. If only a request or only a limit is annotated, the other is
// adjusted so that the request does not exceed the limit.
func override(c *corev1.Container, annotated corev1.ResourceRequirements) {
	r := &c.Resources
	for name, limit := range annotated.Limits {
		set(&r.Limits, name, limit)
		lower(r.Requests, name, limit)
	}
	for name, request := range annotated.Requests {
		set(&r.Requests, name, request)
		raise(r.Limits, name, request)
	}
}

// shrinkHelper lowers the resources of chancery-drain to what it needs, because quotas count them. It leaves other
// containers alone.
func shrinkHelper(c *corev1.Container) {
	if c.Name == drainContainer {
		lower(c.Resources.Requests, corev1.ResourceCPU, resource.MustParse("5m"))
		lower(c.Resources.Requests, corev1.ResourceMemory, resource.MustParse("16Mi"))
		for name, most := range requiredLimits(c) {
			lower(c.Resources.Limits, name, most)
		}
	}
}

// less compares approximately, because an exact comparison expands any exponent.
func less(a, b resource.Quantity) bool { return a.AsApproximateFloat64() < b.AsApproximateFloat64() }

func set(list *corev1.ResourceList, name corev1.ResourceName, q resource.Quantity) {
	*list = collect.Put(*list, name, q)
}

// lower reduces a value to most, if it is set and higher.
func lower(list corev1.ResourceList, name corev1.ResourceName, most resource.Quantity) {
	if q, ok := list[name]; ok && less(most, q) {
		list[name] = most
	}
}

// raise increases a value to least, if it is set and lower.
func raise(list corev1.ResourceList, name corev1.ResourceName, least resource.Quantity) {
	if q, ok := list[name]; ok && less(q, least) {
		list[name] = least
	}
}
