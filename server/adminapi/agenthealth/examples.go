package agenthealth

import (
	"cmp"
	"strings"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/kube/podwatch"
)

// example describes a workload whose SVID has a fault, and what to restart to mend it. what is the result of fault. p
// may be nil.
func (t tally) example(x delivered.Lease, p *podwatch.Pod, what string) *adminv1.WorkloadExample {
	name, restart := t.names(x, p)
	cause, restartHelps := t.causeOf(x, p)
	if t.checkChoices(p) != nil {
		restart = t.podName(p) + " with a correct annotation"
	} else if !restartHelps {
		restart = ""
	}
	return &adminv1.WorkloadExample{Text: withCause("the SVID of "+name+" "+what, cause), Restart: restart}
}

// withCause appends a cause, if there is one, in parentheses.
func withCause(sentence, cause string) string {
	if cause == "" {
		return sentence
	}
	return sentence + " (" + cause + ")"
}

// causeOf returns why a workload gets no SVID, if that is known, and whether a restart may help. p may be nil.
func (t tally) causeOf(x delivered.Lease, p *podwatch.Pod) (cause string, restartHelps bool) {
	h := t.holder
	switch err := t.checkChoices(p); {
	case err != nil:
		return err.Error(), false
	case p != nil && t.clusters[h.Cluster].AccountDeleted(p.Namespace, p.Account):
		return "its ServiceAccount " + p.Account + " was deleted; create it again", false
	case p != nil && t.frozen[p.Hash]:
		return "a container mounts it by a subPath; mount the whole volume", false
	case x.Fault != nil && x.Fault.Why != "":
		return x.Fault.Why, x.Fault.Refusal == "" || endsWithRestart(x.Fault.Refusal)
	case h.Agent != nil && !h.Connected:
		return "its agent is connected to no replica", true
	// A client without an agent reports nothing, so look for a refusal since its last certificate.
	case h.Agent == nil && p != nil:
		r := t.config.Refusals.Last(h.Cluster, p.Namespace+"/"+p.Name)
		if r != nil && r.GetLast().AsTime().UnixMilli() > h.At {
			return "it was refused with " + r.GetReason() + ": " + r.GetDetail(), endsWithRestart(r.GetReason())
		}
	}
	return "", true
}

// endsWithRestart reports whether restarting the pod may end a refusal. That holds for a refusal of its token, because
// a new pod gets a new one.
func endsWithRestart(reason string) bool { return strings.HasPrefix(reason, "TOKEN_") }

func (t tally) podName(p *podwatch.Pod) string {
	return "pod " + p.Namespace + "/" + p.Name + ofCluster(t.holder.Cluster, len(t.config.Clusters))
}

// ofCluster returns the suffix " of cluster NAME" for the name of a pod or a node, or "" if there is only one cluster.
func ofCluster(name string, clusters int) string {
	if clusters < 2 {
		return ""
	}
	return " of cluster " + name
}

// names returns the name of a workload, and the name of what an admin should restart. That is usually the process that
// renews the SVID. If the agent has an SVID that it could not deliver, it is the workload itself, or the writer of its
// files or volume. p may be nil.
func (t tally) names(x delivered.Lease, p *podwatch.Pod) (name, restart string) {
	h := t.holder
	fault := cmp.Or(x.Fault, new(delivered.Fault))
	agent := cmp.Or(h.Agent, new(delivered.Agent))
	where := ofCluster(t.holder.Cluster, len(t.config.Clusters))
	pod := "pod " + cmp.Or(agent.PodName, "of unknown name") + where
	node := "node " + agent.Node + where
	if p != nil {
		pod = t.podName(p)
		node = "node " + p.Node + where
	}
	name = pod
	restart = pod
	switch {
	case agent.Machine != "":
		name = cmp.Or(fault.Name, strings.TrimSpace("a workload "+x.Path)) + " on machine " + agent.Machine
		restart = "the agent of machine " + agent.Machine
		if fault.Undelivered && strings.HasPrefix(name, "files in ") {
			restart = "the writer of the " + name
		} else if fault.Undelivered {
			restart = name
		}
	case agent.NodeAgent:
		if fault.Name != "" {
			name = fault.Name + where
		} else if p == nil {
			name = "a pod on " + node
		}
		if fault.Volume || !fault.Undelivered {
			restart = "the agent's pod on " + node
		} else if p == nil {
			restart = name
		}
	case h.Client == dataplane.Ztunnel:
		restart = "the ztunnel pod on " + node
	}
	return name, restart
}
