package inject

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/internal/policies/gateway"
)

const maxWarnings = 5

var knownAnnotations = []string{
	excludeInboundPorts, excludeOutboundPorts, excludeOutboundNetworks, metricsAnnotation,
	cpuRequest, cpuLimit, memoryRequest, memoryLimit, gateway.SecretsAnnotation,
	probeAnnotation, annotationPrefix + "keys-in-memory", annotationPrefix + "key-type", annotationPrefix + "svid-ttl",
}

// warnings names the settings of an injected pod that have no effect, or an unexpected one. The chart's admission
// policy covers the objects that the webhook never sees.
func warnings(pod *corev1.Pod) (all []string) {
	for key := range pod.Annotations {
		switch {
		case key == Label || key == gateway.ProxiesLabel || key == gateway.HTTPSLabel:
			all = append(all, key+" has no effect as an annotation; make it a label")
		case strings.HasPrefix(key, annotationPrefix) && !slices.Contains(knownAnnotations, key):
			all = append(all, fmt.Sprintf("annotation %.80q is unknown and has no effect", key))
		}
	}
	for _, key := range knownAnnotations {
		if _, ok := pod.Labels[key]; ok {
			all = append(all, key+" has no effect as a label; make it an annotation")
		}
	}
	if annotated, err := parseResourceAnnotations(pod.Annotations); err == nil && guaranteed(pod) {
		for _, a := range annotatedResources {
			if burstable(annotated, a.name) {
				all = append(all, fmt.Sprintf(
					"annotation %s is less than %s, so the pod loses the QoS class Guaranteed", a.request, a.limit))
			}
		}
	}
	slices.Sort(all)
	return all[:min(len(all), maxWarnings)]
}
