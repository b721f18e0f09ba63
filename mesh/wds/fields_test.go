package wds

import (
	"fmt"
	"slices"
	"testing"

	"istio.io/api/annotation"
	"istio.io/api/label"
	networking "istio.io/api/networking/v1alpha3"

	"github.com/chancery-project/chancery/test/fields"
)

const enforced, irrelevant, unsupported = fields.Enforced, fields.Irrelevant, fields.Unsupported

func TestEntryFieldsAreClassified(t *testing.T) {
	// Network, locality, weight and resolution choose among endpoints, whose identities are checked in any case.
	workload := fields.Table{
		"address": enforced, "serviceAccount": enforced, "labels": enforced,
		"ports": enforced, "network": irrelevant, "locality": irrelevant, "weight": irrelevant,
	}
	workload.Check(t, fields.Proto(new(networking.WorkloadEntry).ProtoReflect().Descriptor()))
	service := fields.Table{
		"hosts": enforced, "addresses": enforced, "exportTo": enforced, "subjectAltNames": enforced,
		"workloadSelector.labels": enforced, "location": irrelevant, "resolution": irrelevant,
		"ports.number": enforced, "ports.protocol": enforced, "ports.name": enforced, "ports.targetPort": enforced,
	}
	for path, class := range workload {
		service["endpoints."+path] = class
	}
	service["endpoints.ports"] = irrelevant   // ztunnel is not sent these endpoints
	service["endpoints.labels"] = unsupported // a request for HBONE closes the entry
	service.Check(t, fields.Proto(new(networking.ServiceEntry).ProtoReflect().Descriptor()))
}

func TestGatewayFieldsAreClassified(t *testing.T) {
	// What a gateway accepts, and how it connects, is up to its own controller.
	const namespaces = "spec.listeners.allowedRoutes.namespaces."
	fields.Table{
		"spec.gatewayClassName": enforced, "spec.addresses.type": enforced, "spec.addresses.value": enforced,
		"spec.listeners.port": enforced, "spec.listeners.protocol": enforced, "status.addresses.*": enforced,
		namespaces + "from": enforced, namespaces + "selector.*": enforced,
		"spec.listeners.name": irrelevant, "spec.listeners.hostname": irrelevant, "spec.listeners.tls.*": irrelevant,
		"spec.listeners.allowedRoutes.kinds.*": irrelevant, "spec.allowedListeners.*": irrelevant,
		"spec.defaultScope": irrelevant, "spec.infrastructure.*": irrelevant, "spec.tls.*": irrelevant,
		"status.attachedListenerSets": irrelevant, "status.conditions.*": irrelevant, "status.listeners.*": irrelevant,
	}.Check(t, fields.File(t, "testdata/gateway.txt"))
}

// classes adds keys that share a prefix to a table.
func classes(table fields.Table, class fields.Class, prefix string, names ...string) {
	for _, name := range names {
		table[prefix+name] = class
	}
}

// isRead reports whether Chancery reads one of the kinds that a label or annotation is for.
func isRead[T fmt.Stringer](kinds []T) bool {
	read := []string{"Any", "Pod", "Service", "Namespace", "Node", "ServiceEntry", "WorkloadEntry", "Gateway"}
	return slices.ContainsFunc(kinds, func(kind T) bool { return slices.Contains(read, kind.String()) })
}

func TestIstioLabelsAreClassified(t *testing.T) {
	table := fields.Table{}
	classes(table, enforced, "istio.io/", "use-waypoint", "use-waypoint-namespace", "use-waypoint-canary",
		"use-waypoint-canary-namespace", "waypoint-for")
	classes(table, enforced, "", "gateway.istio.io/managed", "gateway.networking.k8s.io/gateway-name",
		"security.istio.io/tlsMode", "topology.istio.io/subzone")
	classes(table, enforced, "service.istio.io/", "canonical-name", "canonical-revision")
	// Istio's CNI node agent acts on it, and reports the result in ambient.istio.io/redirection.
	classes(table, enforced, "istio.io/", "dataplane-mode")
	// For Istio's installer, injector and gateway controller.
	classes(table, irrelevant, "operator.istio.io/", "component", "managed", "version")
	classes(table, irrelevant, "", "istio.io/rev", "sidecar.istio.io/inject", "istio.io/ingress-use-waypoint",
		"gateway.networking.k8s.io/gateway-class-name", "networking.istio.io/enable-autoallocate-ip")
	// Telemetry and the choice of a path. The peer's identity is verified on every path.
	classes(table, irrelevant, "topology.istio.io/", "cluster", "locality", "network")
	classes(table, irrelevant, "", "service.istio.io/workload-name", "networking.istio.io/gatewayPort")
	var names []string
	for _, l := range label.AllResourceLabels() {
		if isRead(l.Resources) {
			names = append(names, l.Name)
		}
	}
	table.Check(t, names)
}

func TestIstioAnnotationsAreClassified(t *testing.T) {
	table := fields.Table{}
	classes(table, enforced, "alpha.istio.io/", "canonical-serviceaccounts", "kubernetes-serviceaccounts")
	classes(table, enforced, "ambient.istio.io/", "redirection", "waypoint-inbound-binding")
	classes(table, enforced, "", "gateway.istio.io/service-account", "istio.io/use-waypoint-canary-weight",
		"networking.istio.io/traffic-distribution", "sidecar.istio.io/status")
	// Istio's CNI node agent acts on these.
	classes(table, enforced, "", "ambient.istio.io/bypass-inbound-capture", "ambient.istio.io/dns-capture",
		"istio.io/reroute-virtual-interfaces")
	// For Istio's tools and controllers.
	classes(table, irrelevant, "istio.io/", "autoRegistrationGroup", "connectedAt", "disconnectedAt", "rev",
		"workloadController")
	classes(table, irrelevant, "", "galley.istio.io/analyze-suppress", "gateway.istio.io/controller-version",
		"gateway.istio.io/name-override", "networking.istio.io/service-type", "traffic.istio.io/nodeSelector",
		"topology.istio.io/controlPlaneClusters")
	// It trims the configuration of other namespaces' proxies. It does not keep them from connecting.
	classes(table, irrelevant, "networking.istio.io/", "exportTo")
	// These configure the containers that Istio's injector adds.
	classes(table, irrelevant, "", "inject.istio.io/templates", "prometheus.istio.io/merge-metrics",
		"proxy.istio.io/config", "proxy.istio.io/overrides", "status.sidecar.istio.io/port")
	classes(table, irrelevant, "readiness.status.sidecar.istio.io/", "applicationPorts", "failureThreshold",
		"initialDelaySeconds", "periodSeconds")
	classes(table, irrelevant, "sidecar.istio.io/", "agentLogLevel", "bootstrapOverride", "componentLogLevel",
		"discoveryAddress", "extraStatTags", "inject", "interceptionMode", "logLevel", "nativeSidecar", "proxyCPU",
		"proxyCPULimit", "proxyImage", "proxyImageType", "proxyMemory", "proxyMemoryLimit", "rewriteAppHTTPProbers",
		"statsCompression", "statsEvictionInterval", "statsFlushInterval", "statsHistogramBins",
		"statsHistogramBuckets", "statsInclusionPrefixes", "statsInclusionRegexps", "statsInclusionSuffixes",
		"userVolume", "userVolumeMount")
	// These exempt traffic from capture. Without them, it is checked.
	classes(table, irrelevant, "traffic.sidecar.istio.io/", "excludeInboundPorts", "excludeInterfaces",
		"excludeOutboundIPRanges", "excludeOutboundPorts", "includeInboundPorts", "includeOutboundIPRanges",
		"includeOutboundPorts", "kubevirtInterfaces")
	var names []string
	for _, a := range annotation.AllResourceAnnotations() {
		if isRead(a.Resources) {
			names = append(names, a.Name)
		}
	}
	table.Check(t, names)
}
