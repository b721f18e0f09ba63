package agenthealth

import (
	"cmp"
	"strings"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/kube/podwatch"
)

// example describes a workload whose SVID has a fault. p may be nil.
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
	case h.Agent == nil && p != nil:
		r := t.config.Refusals.Last(h.Cluster, p.Namespace+"/"+p.Name)
		if r != nil && r.GetLast().AsTime().UnixMilli() > h.At {
			return "it was refused with " + r.GetReason() + ": " + r.GetDetail(), endsWithRestart(r.GetReason())
		}
	}
	return "", true
}

// endsWithRestart reports whether a refusal concerns the token, which a new pod gets anew.
func endsWithRestart(reason string) bool { return strings.HasPrefix(reason, "TOKEN_") }

func (t tally) podName(p *podwatch.Pod) string {
	return "pod " + p.Namespace + "/" + p.Name + ofCluster(t.holder.Cluster, len(t.config.Clusters))
}

// ofCluster ends the name of a pod or a node, if there are several clusters.
func ofCluster(name string, clusters int) string {
	if clusters < 2 {
		return ""
	}
	return " of cluster " + name
}

// names returns the name of a workload, and that of the process which renews its SVID. p may be nil.
func (t tally) names(x delivered.Lease, p *podwatch.Pod) (name, restart string) {
	h := t.holder
	f := cmp.Or(x.Fault, new(delivered.Fault))
	o := cmp.Or(h.Agent, new(delivered.Agent))
	where := ofCluster(t.holder.Cluster, len(t.config.Clusters))
	pod := "pod " + cmp.Or(o.PodName, "of unknown name") + where
	node := "node " + o.Node + where
	if p != nil {
		pod = t.podName(p)
		node = "node " + p.Node + where
	}
	name = pod
	restart = pod
	switch {
	case o.Machine != "":
		name = cmp.Or(f.Name, strings.TrimSpace("a workload "+x.Path)) + " on machine " + o.Machine
		restart = "the agent of machine " + o.Machine
		if f.Undelivered && strings.HasPrefix(name, "files in ") {
			restart = "the writer of the " + name
		} else if f.Undelivered {
			restart = name
		}
	case o.NodeAgent:
		if f.Name != "" {
			name = f.Name + where
		} else if p == nil {
			name = "a pod on " + node
		}
		if f.Volume || !f.Undelivered {
			restart = "the agent's pod on " + node
		} else if p == nil {
			restart = name
		}
	case h.Client == dataplane.Ztunnel:
		restart = "the ztunnel pod on " + node
	}
	return name, restart
}
