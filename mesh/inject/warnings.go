package inject

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/kube/names"
	"github.com/chancery-project/chancery/kube/reload"
	"github.com/chancery-project/chancery/policy/gateway"
)

const maxWarnings = 5

// knownAnnotations are all of Chancery's annotations that a pod can have. The ones listed here are validated by
// injection, and the others by names.AnnotationChecks.
var knownAnnotations = slices.AppendSeq([]string{
	excludeInboundPorts, excludeOutboundPorts, excludeOutboundNetworks, metricsAnnotation, accessLogAnnotation,
	cpuRequest, cpuLimit, memoryRequest, memoryLimit, gateway.SecretsAnnotation, egressSecrets,
}, maps.Keys(names.AnnotationChecks))

// istioExclusions maps the annotations by which Istio limits capture to those that do so here. They are not honored,
// because an annotation that was copied along would silently exempt traffic from its policies.
var istioExclusions = map[string]string{
	"traffic.sidecar.istio.io/excludeInboundPorts":     excludeInboundPorts,
	"traffic.sidecar.istio.io/includeInboundPorts":     excludeInboundPorts,
	"traffic.sidecar.istio.io/excludeOutboundPorts":    excludeOutboundPorts,
	"traffic.sidecar.istio.io/excludeOutboundIPRanges": excludeOutboundNetworks,
	"traffic.sidecar.istio.io/includeOutboundIPRanges": excludeOutboundNetworks,
}

var knownLabels = []string{
	Label, gateway.ProxiesLabel, gateway.HTTPSLabel, gateway.ProxyProtocolLabel, gateway.KeepPathsLabel,
	gateway.DecodePathsLabel, annotationPrefix + "dns-names",
}

// Review returns the warnings about a pod's metadata, and what injection would refuse of it.
func Review(labels, annotations map[string]string) []string {
	pod := new(corev1.Pod)
	pod.Labels = labels
	pod.Annotations = annotations
	_, bootstrapErr := new(Injector).bootstrapFlags(annotations)
	_, exclusionErr := exclusionFlags(annotations, false)
	_, resourceErr := parseResourceAnnotations(annotations)
	_, secretErr := secretNames(pod, egressSecrets)
	if err := cmp.Or(gateway.Of(labels, false).Err, bootstrapErr, exclusionErr, resourceErr, secretErr); err != nil {
		return append(warnings(pod), err.Error())
	}
	return warnings(pod)
}

// warnings names the settings of an injected pod that have no effect, or an unexpected one. The chart's admission
// policy covers the objects that the webhook never sees.
func warnings(pod *corev1.Pod) (all []string) {
	for key, value := range pod.Annotations {
		equivalent := istioExclusions[key]
		includes := strings.Contains(key, "/include")
		excludesNothing := (includes && value == "*") || (!includes && value == "")
		switch {
		case key == reload.Annotation: // reload.Check finds its mistakes, also in pods without a proxy
		case equivalent != "" && !excludesNothing && pod.Annotations[equivalent] == "":
			all = append(all, fmt.Sprintf("annotation %s has no effect; exclude traffic with %s", key, equivalent))
		case names.AnnotationChecks[key] != nil && value != "":
			if err := names.AnnotationChecks[key](value); err != nil {
				all = append(all, fmt.Sprintf("annotation %s is %.40q: %.150v", key, value, err))
			}
		case slices.Contains(knownLabels, key):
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
