package inject

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/kube/names"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/mesh/inject/probe"
	"github.com/chancery-project/chancery/trust/tlsprobe"
)

// Label opts a namespace or a pod in with the value Enabled, and a pod out with Disabled. The webhook configuration's
// selectors decide which pods the webhook sees.
const (
	Label    = dataplane.InjectLabel
	Enabled  = "enabled"
	Disabled = "disabled"
)

// ReleaseLabel records the release that injected a pod.
const ReleaseLabel = "chancery.dev/release"

// Annotations of a pod that exclude traffic from capture. Without the prefix, each is a flag of `proxy capture`.
const (
	annotationPrefix        = "chancery.dev/"
	excludeInboundPorts     = annotationPrefix + "exclude-inbound-ports"
	excludeOutboundPorts    = annotationPrefix + "exclude-outbound-ports"
	excludeOutboundNetworks = annotationPrefix + "exclude-outbound-networks"
)

// operation is an operation of a JSON patch. A patch keeps the fields that this version's types lack.
type operation struct {
	Op    string `json:"op"`
	Path  string `json:"path"`
	Value any    `json:"value,omitempty"`
}

// skipped reports whether a pod gets no proxy. A mirror pod only describes what a kubelet already runs.
func skipped(pod *corev1.Pod) bool {
	_, mirror := pod.Annotations[corev1.MirrorPodAnnotationKey]
	return mirror || pod.Spec.HostNetwork || pod.Labels[Label] == Disabled
}

// patch returns the operations that inject a pod. If the pod already has injected parts, from an earlier call in the
// same admission or because it is a copy, they are replaced. namespace returns the namespace's constraints, and is
// called only if they are needed.
func (in *Injector) patch(pod *corev1.Pod, namespace func() *constraints) ([]operation, error) {
	if err := check(pod); err != nil {
		return nil, err
	}
	ops, targets, err := rewriteProbes(pod)
	if err != nil {
		return nil, err
	}
	containers, secrets, err := in.containers(pod, targets)
	if err != nil {
		return nil, err
	}
	annotated, err := parseResourceAnnotations(pod.Annotations)
	if err != nil {
		return nil, err
	}
	setResources(pod, containers, annotated, sync.OnceValue(namespace))
	ops = append(ops, raisePodResources(pod, containers)...)
	if pod.Labels == nil {
		ops = append(ops, operation{"add", "/metadata/labels", struct{}{}})
	}
	ops = append(ops, operation{"add", "/metadata/uid", injectedUID},
		setLabel(mesh.ProxyLabel, mesh.ProxyLabelValue), setLabel(capture.Label, in.capture),
		setLabel(ReleaseLabel, labelValue(process.Release())))
	if ports := directProbes(pod.Annotations); ports != pod.Labels[capture.DirectLabel] {
		ops = append(ops, setLabel(capture.DirectLabel, ports))
	}
	return slices.Concat(ops, excludeFromVelero(pod),
		unmountBarrier("/spec/initContainers", pod.Spec.InitContainers),
		unmountBarrier("/spec/containers", pod.Spec.Containers),
		prepend("/spec/initContainers", pod.Spec.InitContainers, containers, isInjected),
		prepend("/spec/volumes", pod.Spec.Volumes, slices.Concat(proxyVolumes, secrets),
			func(v corev1.Volume) bool { return isInjectedVolume(v.Name) }),
		prepend("/spec/imagePullSecrets", pod.Spec.ImagePullSecrets, in.pullSecrets,
			func(s corev1.LocalObjectReference) bool { return slices.Contains(in.pullSecrets, s) })), nil
}

// directProbes returns the value of capture.DirectLabel, such as "8443.9443": the ports that the agent probes and that
// are excluded from capture.
func directProbes(annotations map[string]string) string {
	targets, _ := tlsprobe.ParseAll(annotations[names.ProbeAnnotation]) // the agent reports an invalid one
	excluded, _ := capture.ParsePorts(annotations[excludeInboundPorts])
	var ports []string
	for _, t := range targets {
		if slices.Contains(excluded, t.Port) {
			ports = append(ports, fmt.Sprint(t.Port))
		}
	}
	return strings.Join(ports, ".")
}

// labelValue turns a version into a valid label. A build from source may have a long one, with a plus sign.
func labelValue(version string) string {
	value := strings.ReplaceAll(strings.TrimPrefix(version, "v"), "+", "_")
	value = strings.TrimRight(fmt.Sprintf("%.*s", validation.LabelValueMaxLength, value), "-_.")
	if len(validation.IsValidLabelValue(value)) > 0 {
		return process.DevelRelease
	}
	return value
}

func setLabel(key, value string) operation {
	return operation{"add", "/metadata/labels/" + strings.ReplaceAll(key, "/", "~1"), value}
}

// prepend puts items at the start of a list, and removes the old items that they replace.
func prepend[T any](path string, old, items []T, replaced func(T) bool) []operation {
	if len(old) == 0 && len(items) > 0 {
		return []operation{{"add", path, items}}
	}
	var ops []operation
	for i, item := range slices.Backward(old) {
		if replaced(item) {
			ops = append(ops, operation{Op: "remove", Path: fmt.Sprintf("%s/%d", path, i)})
		}
	}
	for i, item := range items {
		ops = append(ops, operation{"add", fmt.Sprintf("%s/%d", path, i), item})
	}
	return ops
}

// check rejects a pod in which the proxy would not work, or that would bypass it unnoticed.
func check(pod *corev1.Pod) error {
	if value, ok := pod.Labels[Label]; ok && value != Enabled {
		return fmt.Errorf("label %s is %.70q; use %s or %s", Label, value, Enabled, Disabled)
	}
	if needsOtherOS(&pod.Spec) {
		return errors.New("the proxy needs Linux")
	}
	reserved := []int32{capture.AdminPort, capture.OutboundPort, capture.InboundPort, probe.Port, capture.ReadyPort}
	for _, c := range ownContainers(pod) {
		if c.Name == "istio-proxy" || c.Name == "linkerd-proxy" {
			return fmt.Errorf("container %s is another mesh's proxy", c.Name)
		}
		if uid := userOf(pod, &c); uid != nil && *uid == capture.ProxyUID {
			return fmt.Errorf("container %s runs as user %d, whose traffic bypasses the proxy", c.Name, *uid)
		}
		for _, p := range c.Ports {
			if slices.Contains(reserved, p.ContainerPort) && (p.Protocol == "" || p.Protocol == corev1.ProtocolTCP) {
				return fmt.Errorf("container %s uses port %d, which the proxy needs", c.Name, p.ContainerPort)
			}
		}
	}
	return nil
}

// userOf returns the UID that a container's or its pod's security context sets, or nil.
func userOf(pod *corev1.Pod, c *corev1.Container) *int64 {
	if s := c.SecurityContext; s != nil && s.RunAsUser != nil {
		return s.RunAsUser
	}
	if s := pod.Spec.SecurityContext; s != nil {
		return s.RunAsUser
	}
	return nil
}
