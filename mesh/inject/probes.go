package inject

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"net/http"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/chancery-project/chancery/mesh/inject/probe"
)

// rewriter points the kubelet's probes and HTTP hooks at the proxy's container.
type rewriter struct {
	// earlier are the targets of a proxy container that the pod already has, and targets those of the new one.
	earlier, targets probe.Targets
	ops              []operation
}

// rewriteProbes returns the operations that redirect a pod's probes, and the original probes for the proxy to run. A
// probe that was redirected before keeps its path and its target.
func rewriteProbes(pod *corev1.Pod) (_ []operation, _ probe.Targets, err error) {
	r := rewriter{targets: probe.Targets{}}
	for i, c := range pod.Spec.InitContainers {
		if !isInjected(c) {
			r.container(fmt.Sprintf("/spec/initContainers/%d/", i), &c)
		} else if j := slices.IndexFunc(c.Env, func(e corev1.EnvVar) bool { return e.Name == probe.Env }); j >= 0 {
			r.earlier, err = probe.Parse(c.Env[j].Value)
			if err != nil {
				return nil, nil, fmt.Errorf("container %s: %w", c.Name, err)
			}
		}
	}
	for i, c := range pod.Spec.Containers {
		r.container(fmt.Sprintf("/spec/containers/%d/", i), &c)
	}
	for path, target := range r.targets {
		if target.Protocol == "" { // rewritten earlier
			r.targets[path] = r.earlier[path]
			if r.earlier[path].Protocol == "" {
				return nil, nil, fmt.Errorf("a probe calls port %d, but container %s does not define it; "+
					"restore the original probe", probe.Port, proxyContainer)
			}
		}
	}
	return r.ops, r.targets, nil
}

// container rewrites the probes and HTTP hooks of the container at a JSON pointer.
func (r *rewriter) container(at string, c *corev1.Container) {
	for field, p := range map[string]*corev1.Probe{
		"startupProbe": c.StartupProbe, "livenessProbe": c.LivenessProbe, "readinessProbe": c.ReadinessProbe,
	} {
		if p != nil {
			r.handler(at+field, c, p.ProbeHandler)
		}
	}
	if l := c.Lifecycle; l != nil {
		for field, h := range map[string]*corev1.LifecycleHandler{"postStart": l.PostStart, "preStop": l.PreStop} {
			if h != nil {
				r.handler(at+"lifecycle/"+field, c, corev1.ProbeHandler{HTTPGet: h.HTTPGet})
			}
		}
	}
}

// handler rewrites the probe or hook at a JSON pointer. One that already calls the proxy gets an empty target, which
// rewriteProbes fills in.
func (r *rewriter) handler(at string, c *corev1.Container, h corev1.ProbeHandler) {
	field, target := targetOf(c, h)
	if target.Port == 0 {
		return
	}
	if h.HTTPGet != nil && target.Port == probe.Port {
		r.targets[h.HTTPGet.Path] = probe.Target{}
		return
	}
	path := "/" + rand.Text()
	r.targets[path] = target
	r.ops = append(r.ops, operation{Op: "remove", Path: at + "/" + field},
		operation{"add", at + "/httpGet", corev1.HTTPGetAction{Path: path, Port: intstr.FromInt32(probe.Port)}})
}

// targetOf returns a handler's field and target. The port is 0 if the kubelet would not connect to the pod.
func targetOf(c *corev1.Container, h corev1.ProbeHandler) (field string, t probe.Target) {
	switch {
	case h.HTTPGet != nil && h.HTTPGet.Host == "":
		get := h.HTTPGet
		t = probe.Target{
			Protocol: strings.ToLower(string(cmp.Or(get.Scheme, corev1.URISchemeHTTP))), Port: portOf(c, get.Port),
			Path: get.Path, Header: http.Header{},
		}
		if get.Protocol != nil && *get.Protocol == corev1.HTTPProtocolHTTP2 && t.Protocol == "http" {
			t.Protocol = "h2c"
		}
		for _, header := range get.HTTPHeaders {
			t.Header.Add(header.Name, header.Value)
		}
		return "httpGet", t
	case h.TCPSocket != nil && h.TCPSocket.Host == "":
		return "tcpSocket", probe.Target{Protocol: "tcp", Port: portOf(c, h.TCPSocket.Port)}
	case h.GRPC != nil:
		t = probe.Target{Protocol: "grpc", Port: portOf(c, intstr.FromInt32(h.GRPC.Port))}
		if h.GRPC.Service != nil {
			t.Service = *h.GRPC.Service
		}
		if h.GRPC.Mode != nil && *h.GRPC.Mode == corev1.GRPCProbeModeTLS {
			t.Protocol = "grpcs"
		}
	}
	return "grpc", t
}

// portOf returns the number of a port, which may be given by name. It returns 0 for an invalid port, which is left for
// Kubernetes to report.
func portOf(c *corev1.Container, port intstr.IntOrString) uint16 {
	number := port.IntVal
	for _, p := range c.Ports {
		if port.Type == intstr.String && p.Name == port.StrVal {
			number = p.ContainerPort
		}
	}
	if number < 0 || number > 65535 {
		return 0
	}
	return uint16(number)
}
