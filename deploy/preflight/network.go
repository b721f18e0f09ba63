package preflight

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
)

// checkNetworkPolicy checks that the servers may reach the API server. A NetworkPolicy applies to the API server's own
// port, not to the port of its Service. The chart can look that port up during `helm install`, but not in `helm
// template`.
func checkNetworkPolicy(ctx context.Context, t target, out *outcome) error {
	policy := t.Values.NetworkPolicy
	if !policy.Enabled {
		return out.skip("networkPolicy.enabled is false")
	}
	var slice struct{ Ports []struct{ Port int } }
	const path = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes"
	if _, err := t.get(ctx, path, &slice); err != nil {
		return err
	}
	if len(slice.Ports) == 0 {
		return errors.New("the Service default/kubernetes has no endpoints, so the API server's port is unknown")
	}
	port := slice.Ports[0].Port
	if !slices.Contains(policy.EgressPorts, port) {
		ports := collect.Map(slices.Concat(policy.EgressPorts, []int{port}), strconv.Itoa)
		out.report(Warning,
			fmt.Sprintf("with `helm template`, the NetworkPolicy closes the API server's port %d", port),
			fmt.Sprintf("--set 'networkPolicy.egressPorts={%s}'", strings.Join(ports, ",")))
	}
	return out.pass("the servers may reach the API server's port %d", port)
}

// checkCNI looks for load balancers that replace a Service's address in connect(), before a pod's traffic is captured.
func checkCNI(ctx context.Context, t target, out *outcome) error {
	if !t.Values.injects() {
		return out.skip("no proxies are injected")
	}
	const effect = " hides Services from the proxies, so neither secure naming nor DestinationRules would apply"
	cilium, err := list[struct{ Data map[string]string }](ctx, t.Cluster, "/api/v1/configmaps",
		url.Values{"fieldSelector": {"metadata.name=cilium-config"}})
	if err != nil {
		out.unknown(err) // Calico can still be checked
	}
	for _, config := range cilium {
		on := config.Data["bpf-lb-sock"] == "true" ||
			slices.Contains([]string{"true", "strict"}, config.Data["kube-proxy-replacement"])
		if on && config.Data["bpf-lb-sock-hostns-only"] != "true" {
			out.report(Failed, "Cilium's socket load balancer"+effect,
				"upgrade Cilium's chart with --set socketLB.hostNamespaceOnly=true, and restart its agents")
		}
	}
	var felix struct {
		Spec struct {
			BPFEnabled                         bool
			BPFConnectTimeLoadBalancing        string
			BPFConnectTimeLoadBalancingEnabled *bool // the deprecated form
		}
	}
	if _, err := t.get(ctx, "/apis/crd.projectcalico.org/v1/felixconfigurations/default", &felix); err != nil {
		return err
	}
	old := felix.Spec.BPFConnectTimeLoadBalancingEnabled
	if felix.Spec.BPFEnabled && felix.Spec.BPFConnectTimeLoadBalancing != "Disabled" && (old == nil || *old) {
		out.report(Failed, "Calico's connect-time load balancer"+effect,
			"set bpfConnectTimeLoadBalancing to Disabled in the FelixConfiguration default")
	}
	return out.pass("neither Cilium nor Calico is configured to balance connections inside pods")
}
