package inject

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/capture"
)

// DefaultProxyImage is the Envoy release that the tests use.
const DefaultProxyImage = "envoyproxy/envoy:v1.40.2"

// Config describes the injected containers.
type Config struct {
	// Image is Chancery's image, which sets up each pod and runs its probes. Required.
	Image string `json:"image"`
	// ProxyImage is a stock Envoy image. Default envoyproxy/envoy:v1.40.2.
	ProxyImage string `json:"proxyImage,omitempty"`
	// ImagePullPolicy applies to both images: Always, IfNotPresent (the default) or Never.
	ImagePullPolicy string `json:"imagePullPolicy,omitempty"`
	// ImagePullSecrets are names of Secrets in each pod's namespace.
	ImagePullSecrets []string `json:"imagePullSecrets,omitempty"`
	// Capture is who installs a pod's traffic rules. node: the node's agent, which needs node.captureInstaller; pods
	// then pass the restricted Pod Security Standard. pod (the default): an init container with root and NET_ADMIN.
	Capture string `json:"capture,omitempty"`
	// Requests are the proxy's resource requests, such as cpu: 50m.
	Requests map[string]string `json:"requests,omitempty"`
	// Limits are the resource limits of each injected container. chancery-drain gets at most 100m and 128Mi.
	Limits map[string]string `json:"limits,omitempty"`
	// Metrics makes each proxy serve counters by peer identity, unless its pod opts out
	// (docs/traffic/injection.md#proxy-metrics).
	Metrics bool `json:"metrics,omitempty"`
	// AccessLog is the least that each proxy logs: all (the default), or exceptions for only refusals, failures,
	// plaintext and audits (docs/traffic/proxy.md#access-logs).
	AccessLog string `json:"accessLog,omitempty"`
}

// Injector is the webhook's HTTP handler.
type Injector struct {
	image, proxyImage string
	capture           string
	accessLog         string
	metrics           bool
	reader            *constraintReader // optional
	pullPolicy        corev1.PullPolicy
	pullSecrets       []corev1.LocalObjectReference
	resources         corev1.ResourceRequirements
}

// New validates a Config. An error starts with the key.
func New(c Config) (*Injector, error) {
	in := &Injector{
		image: c.Image, proxyImage: cmp.Or(c.ProxyImage, DefaultProxyImage),
		pullPolicy: cmp.Or(corev1.PullPolicy(c.ImagePullPolicy), corev1.PullIfNotPresent),
		capture:    cmp.Or(c.Capture, capture.ByPod), metrics: c.Metrics, accessLog: c.AccessLog,
	}
	if err := mesh.CheckAccessLog(c.AccessLog); err != nil {
		return nil, fmt.Errorf("accessLog %w", err)
	}
	if in.capture != capture.ByNode && in.capture != capture.ByPod {
		return nil, fmt.Errorf("capture is %.40q; use %s or %s", c.Capture, capture.ByNode, capture.ByPod)
	}
	if strings.TrimSpace(c.Image) == "" {
		return nil, errors.New("image is missing; name Chancery's image")
	}
	if p := in.pullPolicy; p != corev1.PullAlways && p != corev1.PullIfNotPresent && p != corev1.PullNever {
		return nil, fmt.Errorf("imagePullPolicy is %.40q; use Always, IfNotPresent or Never", p)
	}
	for _, name := range c.ImagePullSecrets {
		in.pullSecrets = append(in.pullSecrets, corev1.LocalObjectReference{Name: name})
	}
	var err error
	in.resources.Requests, err = parseResources("requests", c.Requests)
	if err != nil {
		return nil, err
	}
	in.resources.Limits, err = parseResources("limits", c.Limits)
	if err != nil {
		return nil, err
	}
	for name, limit := range in.resources.Limits {
		if limit.Cmp(in.resources.Requests[name]) < 0 {
			return nil, fmt.Errorf("limits.%s is less than requests.%[1]s", name)
		}
	}
	return in, nil
}

func parseResources(key string, values map[string]string) (corev1.ResourceList, error) {
	list := corev1.ResourceList{}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if name != "cpu" && name != "memory" && name != "ephemeral-storage" {
			return nil, fmt.Errorf("%s: unknown resource %.40q; use cpu, memory or ephemeral-storage", key, name)
		}
		q, err := resource.ParseQuantity(values[name])
		if err != nil || q.Sign() < 0 {
			return nil, fmt.Errorf("%s.%s: %.40q is not a quantity such as 100m or 64Mi", key, name, values[name])
		}
		list[corev1.ResourceName(name)] = q
	}
	return list, nil
}
