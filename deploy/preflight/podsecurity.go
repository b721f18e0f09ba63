package preflight

import (
	"context"
	"fmt"
	"net/url"
	"strings"
)

const (
	enforceLabel = "pod-security.kubernetes.io/enforce"
	probeName    = "chancery-preflight-"
)

var probeLabels = fields{"app.kubernetes.io/name": "chancery-preflight"}

// agentPod returns a pod with the privileges of a node agent, for dry runs.
func agentPod() fields {
	quantities := fields{"cpu": "100m", "memory": "128Mi"}
	return fields{"metadata": fields{"generateName": probeName, "labels": probeLabels}, "spec": fields{
		"hostPID": true,
		"containers": []fields{{
			"name": "csi", "image": "chancery:preflight", "securityContext": fields{"privileged": true},
			"resources":    fields{"requests": quantities, "limits": quantities},
			"volumeMounts": []fields{{"name": "socket", "mountPath": "/run/chancery"}},
		}},
		"volumes": []fields{{"name": "socket", "hostPath": fields{"path": "/run/chancery"}}},
	}}
}

// checkPodSecurity checks that Pod Security admits the pods that need the level privileged: the agents, and injected
// pods unless the node captures their traffic. All other pods meet the level restricted.
func checkPodSecurity(ctx context.Context, t target, out *outcome) error {
	if !t.Values.Agent.Enabled {
		return out.skip("without agents, every pod meets the level restricted")
	}
	if err := checkAgentNamespace(ctx, t, out); err != nil {
		out.unknown(err)
	}
	if t.Values.injects() && t.Values.Mesh.Injection.Capture != "node" {
		injected, err := list[object](ctx, t.Cluster, "/api/v1/namespaces",
			url.Values{"labelSelector": {"chancery.dev/inject=enabled"}})
		if err != nil {
			return err
		}
		for _, n := range injected {
			if level := n.Labels[enforceLabel]; level != "" && level != "privileged" {
				out.report(Warning, fmt.Sprintf("namespace %s enforces the level %s, which refuses injected pods",
					n.Name, level), "--set mesh.injection.capture=node")
			}
		}
	}
	return out.pass("namespace %s allows the agents' privileges, or the chart makes it so", t.Values.Agent.Namespace)
}

// checkAgentNamespace checks that the agents' namespace admits privileged pods, or that the chart can create it so.
func checkAgentNamespace(ctx context.Context, t target, out *outcome) error {
	name := t.Values.Agent.Namespace
	namespace, err := t.metadata(ctx, namespacePath(name))
	if err != nil {
		return err
	}
	creates := t.Values.Agent.CreateNamespace && name != t.Namespace
	switch {
	case namespace == nil && creates:
		err := t.dryRun(ctx, "/api/v1/namespaces",
			fields{"metadata": fields{"name": name, "labels": fields{enforceLabel: "privileged"}}})
		if !denied(err) {
			return err
		}
		out.report(Failed, fmt.Sprintf("namespace %s cannot be created with the level privileged: %v", name, err),
			"have it created for you, and --set agent.createNamespace=false")
	case namespace == nil:
		out.report(Unknown, fmt.Sprintf("namespace %s does not exist, and the chart does not set its level", name),
			fmt.Sprintf("kubectl create namespace %s, and run this again", name))
	case creates && t.owns(namespace): // the chart sets the label
	default:
		// A dry run also covers the cluster's default level and its exemptions, which no API shows.
		err := t.dryRun(ctx, corePath("pods", name, ""), agentPod())
		if err == nil || !strings.Contains(err.Error(), "violates PodSecurity") {
			return err
		}
		out.report(Failed, fmt.Sprintf("Pod Security refuses the agents in namespace %s", name),
			fmt.Sprintf("kubectl label --overwrite namespace %s %s=privileged", name, enforceLabel))
	}
	return nil
}
