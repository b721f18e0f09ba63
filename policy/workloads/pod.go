package workloads

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// podAnnotations are the annotations that policies depend on.
var podAnnotations = []string{
	"config.linkerd.io/default-inbound-policy", "config.linkerd.io/opaque-ports",
	"config.linkerd.io/proxy-require-identity-inbound-ports",
}

// policyAnnotations returns those of a pod's annotations that are among podAnnotations, or nil.
func policyAnnotations(all map[string]string) (kept map[string]string) {
	for _, key := range podAnnotations {
		if value, ok := all[key]; ok {
			kept = collect.Put(kept, key, value)
		}
	}
	return kept
}

// probedContainer has the ports and the probes of a container's JSON.
type probedContainer struct {
	Ports []struct {
		Name, Protocol string
		ContainerPort  uint16
	}
	LivenessProbe, ReadinessProbe, StartupProbe httpProbe
}

type httpProbe struct {
	HTTPGet *struct {
		Path string
		Port intstr.IntOrString
	}
}

// DescribePod returns what port policies depend on, from the JSON of a pod or a pod template. For a template, the
// caller sets the owner.
func DescribePod(data []byte) (*policy.Pod, error) {
	var o struct {
		Metadata struct {
			Labels, Annotations map[string]string
			OwnerReferences     []struct {
				Kind, Name string
				Controller bool
			}
		}
		Spec struct{ Containers, InitContainers []probedContainer }
	}
	if err := json.Unmarshal(data, &o); err != nil {
		return nil, err
	}
	pod := &policy.Pod{Annotations: policyAnnotations(o.Metadata.Annotations)}
	// The controlling owner takes precedence. A ReplicaSet's name is its Deployment's, followed by the template's hash.
	for _, owner := range o.Metadata.OwnerReferences {
		if !owner.Controller && pod.OwnerKind != "" {
			continue
		}
		pod.OwnerKind = owner.Kind
		pod.OwnerName = owner.Name
		name, ok := strings.CutSuffix(owner.Name, "-"+o.Metadata.Labels["pod-template-hash"])
		if ok && owner.Kind == "ReplicaSet" {
			pod.OwnerKind = "Deployment"
			pod.OwnerName = name
		}
	}
	for _, c := range slices.Concat(o.Spec.Containers, o.Spec.InitContainers) {
		c.describe(pod)
	}
	return pod, nil
}

// describe adds the container's named TCP ports, and the paths of its HTTP probes, to a pod.
func (c *probedContainer) describe(pod *policy.Pod) {
	named := map[string]uint16{}
	for _, p := range c.Ports {
		if p.Name != "" && p.ContainerPort != 0 && cmp.Or(p.Protocol, "TCP") == "TCP" {
			named[p.Name] = p.ContainerPort
			pod.PortNames = collect.Put(pod.PortNames, p.Name, append(pod.PortNames[p.Name], p.ContainerPort))
		}
	}
	for _, probe := range []httpProbe{c.LivenessProbe, c.ReadinessProbe, c.StartupProbe} {
		get := probe.HTTPGet
		if get == nil {
			continue
		}
		port := cmp.Or(named[get.Port.StrVal], uint16(get.Port.IntVal))
		path, _, _ := strings.Cut(get.Path, "?")
		if path = "/" + strings.TrimPrefix(path, "/"); port != 0 {
			pod.Probes = collect.Put(pod.Probes, port, collect.Distinct(append(pod.Probes[port], path)))
		}
	}
}
