package preflight

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/version"

	"github.com/chancery-project/chancery/internal/text"
)

// minVersion is the chart's kubeVersion.
const minVersion = "1.30.0"

// checkVersion checks that the cluster's Kubernetes is at least minVersion.
func checkVersion(ctx context.Context, t target, out *outcome) error {
	var info struct{ GitVersion string }
	if _, err := t.get(ctx, "/version", &info); err != nil {
		return err
	}
	running, err := version.ParseGeneric(info.GitVersion)
	if err != nil {
		return fmt.Errorf("reading the Kubernetes version: %w", err)
	}
	if running.LessThan(version.MustParseGeneric(minVersion)) {
		out.report(Failed, fmt.Sprintf("Kubernetes %s is older than %s", info.GitVersion, minVersion),
			"upgrade the cluster")
	}
	return out.pass("Kubernetes %s", info.GitVersion)
}

const rbac = "rbac.authorization.k8s.io"

// creation is the permission to create a kind of object.
type creation struct {
	group, resource, namespace string
	needed                     bool // whether the chart has such an object with these values
}

// creations lists the kinds of object that the chart has, except for the Prometheus Operator's.
func (i *Install) creations() []creation {
	const admission = "admissionregistration.k8s.io"
	v := &i.Values
	servers := i.Values.Server.Enabled
	policies := v.injects() || (servers && v.ProtectNamespaces)
	system := func(class string) bool { return strings.HasPrefix(class, "system-") }
	return slices.DeleteFunc([]creation{
		{"", "namespaces", "", true},
		{rbac, "clusterroles", "", true},
		{rbac, "clusterrolebindings", "", true},
		{rbac, "roles", v.StateNamespace, servers},
		{rbac, "rolebindings", v.StateNamespace, servers},
		{"", "secrets", i.Namespace, true},
		{"", "serviceaccounts", i.Namespace, true},
		{"", "configmaps", i.Namespace, true},
		{"", "services", i.Namespace, servers},
		{"", "resourcequotas", i.Namespace, servers && system(v.Server.PriorityClassName)},
		{"", "resourcequotas", v.Agent.Namespace, v.Agent.Enabled && system(v.Agent.PriorityClassName)},
		{"apps", "statefulsets", i.Namespace, servers},
		{"batch", "jobs", i.Namespace, true},
		{"policy", "poddisruptionbudgets", i.Namespace, servers},
		{"batch", "cronjobs", i.Namespace, servers && v.Backup.Enabled},
		{"networking.k8s.io", "networkpolicies", i.Namespace, v.NetworkPolicy.Enabled},
		{"apps", "daemonsets", v.Agent.Namespace, v.Agent.Enabled},
		{"storage.k8s.io", "csidrivers", "", v.Agent.Enabled},
		{admission, "mutatingwebhookconfigurations", "", v.injects()},
		{admission, "validatingadmissionpolicies", "", policies},
		{admission, "validatingadmissionpolicybindings", "", policies},
		{admission, "validatingwebhookconfigurations", "", v.validates()},
		{"apiextensions.k8s.io", "customresourcedefinitions", "", len(v.crds()) > 0},
	}, func(c creation) bool { return !c.needed })
}

// checkPermissions asks whether the user may create the chart's objects.
func checkPermissions(ctx context.Context, t target, out *outcome) error {
	var missing []string
	for _, p := range t.creations() {
		allowed, err := may(ctx, t, "create", p.group, p.resource, p.namespace)
		if err != nil {
			return err
		}
		if !allowed && !slices.Contains(missing, p.resource) {
			missing = append(missing, p.resource)
		}
	}
	const fix = "install as a cluster admin"
	if len(missing) > 0 {
		out.report(Failed, "you may not create "+strings.Join(missing, ", "), fix)
		return nil
	}
	for _, verb := range []string{"escalate", "bind"} {
		allowed, err := may(ctx, t, verb, rbac, "clusterroles", "")
		if err != nil {
			return err
		}
		if !allowed {
			out.report(Warning, fmt.Sprintf(
				"you may not %s clusterroles, so you must hold every permission that the chart grants", verb), fix)
		}
	}
	return out.pass("you may create the chart's objects")
}

// may asks the API server whether the user has a permission. An empty namespace means the whole cluster.
func may(ctx context.Context, t target, verb, group, resource, namespace string) (bool, error) {
	var review struct{ Status struct{ Allowed bool } }
	err := t.ask(ctx, "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", fields{"spec": fields{
		"resourceAttributes": fields{"verb": verb, "group": group, "resource": resource, "namespace": namespace},
	}}, &review)
	return review.Status.Allowed, err
}

// checkPlatform recognizes OpenShift, and asks admission control about the agents' DaemonSet.
func checkPlatform(ctx context.Context, t target, out *outcome) error {
	openShift, err := t.get(ctx, "/apis/security.openshift.io/v1", nil)
	if err != nil {
		return err
	}
	switch setting := fmt.Sprint(t.Values.OpenShift); {
	case openShift && setting == "false":
		out.report(Failed, "OpenShift refuses the pods' fixed user IDs and the agents' privileges",
			"-f values-openshift.yaml, from the chart's directory")
	case !openShift && setting == "true":
		out.report(Failed, "the values are for OpenShift, but the cluster is not", "--set openshift=auto")
	}
	if !t.Values.Agent.Enabled {
		return out.pass("the value openshift fits the cluster")
	}
	// The agents' namespace may not exist yet. Any other will do for the dry run, because Pod Security refuses only
	// pods and merely warns about a DaemonSet.
	namespace := "default"
	if own, err := t.metadata(ctx, namespacePath(t.Values.Agent.Namespace)); err != nil {
		return err
	} else if own != nil {
		namespace = own.Name
	}
	pod := agentPod()
	pod["metadata"] = fields{"labels": probeLabels}
	err = t.dryRun(ctx, "/apis/apps/v1/namespaces/"+namespace+"/daemonsets", fields{
		"metadata": fields{"generateName": probeName},
		"spec":     fields{"selector": fields{"matchLabels": probeLabels}, "template": pod},
	})
	switch {
	case err == nil:
	case !denied(err):
		return err
	case strings.Contains(strings.ToLower(err.Error()), "autogke"): // the prefix of Autopilot's constraints
		out.report(Failed, "GKE Autopilot refuses the node agents",
			"-f values-autopilot.yaml, from the chart's directory")
	default:
		out.report(Warning, fmt.Sprintf("a DaemonSet like the agents' is refused in namespace %s: %v", namespace, err),
			fmt.Sprintf("exempt namespace %s from that policy, or --set agent.enabled=false", t.Values.Agent.Namespace))
	}
	return out.pass("the value openshift fits the cluster, and a DaemonSet like the agents' is admitted")
}

// checkNodes checks that the node selectors of the servers and the agents match a node, and that agent.kubeletDir suits
// k0s.
func checkNodes(ctx context.Context, t target, out *outcome) error {
	nodes, err := list[struct {
		object
		Status struct {
			NodeInfo struct{ KubeletVersion string }
		}
	}](ctx, t.Cluster, "/api/v1/nodes", nil)
	if err != nil {
		return err
	}
	v := &t.Values
	servers := 0
	agents := 0
	k0s := false
	for _, node := range nodes {
		if labels.SelectorFromSet(v.Server.NodeSelector).Matches(labels.Set(node.Labels)) {
			servers++
		}
		// A virtual node runs no DaemonSet.
		virtual := node.Labels["eks.amazonaws.com/compute-type"] == "fargate" ||
			node.Labels["type"] == "virtual-kubelet"
		if !virtual && labels.SelectorFromSet(v.Agent.NodeSelector).Matches(labels.Set(node.Labels)) {
			agents++
			k0s = k0s || strings.Contains(node.Status.NodeInfo.KubeletVersion, "+k0s")
		}
	}
	// These are warnings, because an autoscaler may add nodes.
	if servers == 0 {
		out.report(Warning, "no node matches server.nodeSelector", "change server.nodeSelector, or add a node")
	}
	advice := ""
	if v.Server.Enabled && servers == len(nodes) && len(nodes) > 1 {
		advice = ". Whoever takes a server's node gets the CA's keys, so select dedicated nodes with server.nodeSelector"
	}
	if !v.Agent.Enabled {
		return out.pass("server.nodeSelector matches %d of %s%s", servers, text.Count(len(nodes), "node"), advice)
	}
	if agents == 0 {
		out.report(Warning, "no node that can run a DaemonSet matches agent.nodeSelector",
			"change agent.nodeSelector, or --set agent.enabled=false")
	}
	if k0s && v.Agent.KubeletDir == "/var/lib/kubelet" {
		out.report(Warning,
			"k0s has its own kubelet directory by default, so the kubelet would not find the CSI driver",
			"--set agent.kubeletDir=/var/lib/k0s/kubelet")
	}
	return out.pass("of %s, %s selected for servers and %d for agents%s", text.Count(len(nodes), "node"),
		text.Phrase(servers, "is", "are"), agents, advice)
}
