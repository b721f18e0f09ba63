package dataplane

import (
	"slices"
	"strings"
)

// OwnProxyLabel declares, with the value "envoy", that a pod runs an Envoy that its owner has configured. The value
// "waypoint" marks the pods of `chancery proxy waypoint`.
const OwnProxyLabel = "chancery.dev/proxy"

// InjectLabel asks for Chancery's proxy with the value "enabled", and declines it with "disabled".
const InjectLabel = "chancery.dev/inject"

// The containers that injection adds, in the order in which they start. A pod of release 0.9.0 has no DrainContainer,
// and an InitContainer only if it installs its own rules.
const (
	InitContainer  = "chancery-init"
	ProxyContainer = "chancery-proxy"
	DrainContainer = "chancery-drain"
)

// IsInjectedContainer reports whether injection adds a container of this name.
func IsInjectedContainer(name string) bool {
	return name == InitContainer || name == ProxyContainer || name == DrainContainer
}

// ZtunnelAccount is the name of the service account that Istio gives ztunnel.
const ZtunnelAccount = "ztunnel"

// OfPod returns a pod's enforcer, judging by the marks that injectors and owners leave on it.
func OfPod(labels, annotations map[string]string) Enforcer {
	switch {
	case labels["chancery.dev/capture"] != "":
		return Injected
	case labels[OwnProxyLabel] == "envoy":
		return OwnEnvoy
	case labels[OwnProxyLabel] == string(Waypoint):
		return Waypoint
	case annotations["sidecar.istio.io/status"] != "" || labels["gateway.istio.io/managed"] != "":
		return Istio
	case labels["security.istio.io/tlsMode"] == "istio": // Istio's label for mutual TLS, without its sidecar
		return OwnEnvoy
	case annotations["ambient.istio.io/redirection"] == "enabled":
		return Ztunnel
	case labels["linkerd.io/control-plane-ns"] != "":
		return Linkerd
	}
	return None
}

// HasIstioSidecar reports whether Istio has injected a pod with a proxy that is no gateway or waypoint.
func HasIstioSidecar(labels, annotations map[string]string) bool {
	gateway := labels["gateway.istio.io/managed"] != "" ||
		strings.Contains(annotations["inject.istio.io/templates"], "gateway")
	return annotations["sidecar.istio.io/status"] != "" && !gateway
}

// OptedOut reports whether a pod has no proxy by intention, or cannot have one. A pod that declines Istio's
// proxies in order to get Chancery's has not opted out.
func OptedOut(p Pod) bool {
	if p.beyondInjection() {
		return true
	}
	if p.Labels[InjectLabel] == "enabled" {
		return false
	}
	return p.Labels[InjectLabel] == "disabled" || p.Labels["sidecar.istio.io/inject"] == "false" ||
		p.Labels["istio.io/dataplane-mode"] == "none"
}

// Pod is what decides whether a pod should have a proxy.
type Pod struct {
	Namespace, OwnerKind string
	Labels               map[string]string
	HostNetwork          bool
}

// ownApplications are the values of app.kubernetes.io/name on the chart's pods.
var ownApplications = []string{
	"chancery", "chancery-agent", "chancery-backup", "chancery-guard", "chancery-prepare", "chancery-test",
}

// beyondInjection reports whether the webhook never gives the pod a proxy. A pod that a Node owns is a static pod.
func (p Pod) beyondInjection() bool {
	return p.HostNetwork || p.OwnerKind == "Node" || p.Namespace == "kube-system" ||
		slices.Contains(ownApplications, p.Labels["app.kubernetes.io/name"])
}

// OptedIn reports whether the labels of a Namespace or a pod ask for proxies.
func OptedIn(labels map[string]string) bool {
	byRevision := labels["istio.io/rev"] != "" && labels["istio-injection"] != "disabled"
	return labels[InjectLabel] == "enabled" || labels["istio-injection"] == "enabled" || byRevision ||
		labels["sidecar.istio.io/inject"] == "true" || labels["istio.io/dataplane-mode"] == "ambient"
}

// OfClient returns the enforcer behind a caller that has no agent, given the API that it called, its own SPIFFE ID
// and the one that it requested.
func OfClient(api, caller, requested string) Enforcer {
	path := func(id string) string {
		_, path, _ := strings.Cut(strings.TrimPrefix(id, "spiffe://"), "/")
		return path
	}
	switch {
	case api == "linkerd":
		return Linkerd
	case api != "istio":
		return None
	case path(caller) != path(requested) || strings.HasSuffix(caller, "/sa/"+ZtunnelAccount):
		// Only ztunnel requests the identities of others.
		return Ztunnel
	}
	return Istio
}

// WorkloadOf returns the workload that a pod's owner stands for: the Deployment of a ReplicaSet, or the owner itself.
func WorkloadOf(kind, name string, labels map[string]string) (_, _ string) {
	if short, ok := strings.CutSuffix(name, "-"+labels["pod-template-hash"]); ok && kind == "ReplicaSet" {
		return "Deployment", short
	}
	return kind, name
}
