package workloads

import (
	"encoding/json"
	"maps"
	"slices"
	"strconv"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// This file adds the ports of Linkerd's proxy to a manifest, which lacks the injected container.

const adminPortName = "linkerd-admin"

// linkerdPorts are the proxy's named ports, with the annotations that change their numbers.
var linkerdPorts = []struct {
	name, annotation string
	number           uint16
}{
	{adminPortName, "config.linkerd.io/admin-port", 4191},
	{"linkerd-proxy", "config.linkerd.io/inbound-port", 4143},
}

// adminProbes are the paths at which the kubelet probes the proxy, sorted.
var adminProbes = []string{"/live", "/ready"}

// proxyPortsOf returns the ports of the proxy for the JSON of a pod or pod template. It is nil if the pod opts out.
// Any other pod may get a proxy, because its Namespace or `linkerd inject` can ask for one.
func proxyPortsOf(data []byte) map[string]uint16 {
	var o struct {
		Metadata struct{ Annotations map[string]string }
	}
	if json.Unmarshal(data, &o) != nil || o.Metadata.Annotations["linkerd.io/inject"] == "disabled" {
		return nil
	}
	ports := map[string]uint16{}
	for _, p := range linkerdPorts {
		ports[p.name] = p.number
		if n, err := strconv.ParseUint(o.Metadata.Annotations[p.annotation], 10, 16); err == nil && n > 0 {
			ports[p.name] = uint16(n)
		}
	}
	return ports
}

// Injected returns the workload with the ports of Linkerd's proxy added. It adds only those that are in named, the port
// names that Linkerd's Servers use, and that no container declares.
func (w *Workload) Injected(named map[string]bool) policy.Workload {
	out := w.Workload
	for name, port := range w.proxyPorts {
		if !named[name] || out.Pod.PortNames[name] != nil {
			continue
		}
		pod := *out.Pod
		pod.PortNames = collect.Put(maps.Clone(pod.PortNames), name, []uint16{port})
		if name == adminPortName {
			pod.Probes = collect.Put(maps.Clone(pod.Probes), port, adminProbes)
		}
		out.Pod = &pod
	}
	return out
}

// IsProxyPort reports whether Linkerd's proxy would listen on a port that the manifest lacks.
func (w *Workload) IsProxyPort(port uint16) bool {
	return slices.Contains(slices.Collect(maps.Values(w.proxyPorts)), port)
}
