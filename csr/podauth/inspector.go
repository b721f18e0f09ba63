package podauth

import (
	"log/slog"
	"slices"
	"time"

	"github.com/chancery-project/chancery/kube/podwatch"
)

// Inspector describes a cluster's pods and ServiceAccounts, for admins and for health checks. It also answers for a
// cluster whose pods are not watched, where it knows none. It is safe for concurrent use.
type Inspector struct {
	pods     *PodIndex          // nil if pods are not watched
	accounts *accountWatch      // nil if ServiceAccounts are not checked
	optedIn  *optedInNamespaces // nil unless WatchInjection was called
	client   *Client
	log      *slog.Logger
}

// PodsKnown reports whether pods are watched, and whether the watch is up to date.
func (in *Inspector) PodsKnown() (watched, synced bool) {
	return in.pods != nil, in.pods != nil && in.pods.synced(time.Now())
}

// PodRef identifies a pod in the watch.
type PodRef struct {
	Namespace, Name, Node string
	Hash                  [16]byte // see csr.PodHash
	TemplateHash          string   // the label of a Deployment's pod, if labels are watched
	Static                bool     // it has no service account
}

func (p *pod) ref() PodRef {
	return PodRef{p.Namespace, p.Name, p.Node, p.Hash, p.Labels["pod-template-hash"], p.Account == ""}
}

// Pods returns the pods in the watch, even if it is broken.
func (in *Inspector) Pods() []PodRef {
	if in.pods == nil {
		return nil
	}
	pods := slices.AppendSeq(make([]*pod, 0, in.pods.size()), in.pods.all)
	refs := make([]PodRef, len(pods))
	for i, p := range pods {
		refs[i] = p.ref()
	}
	return refs
}

// PodByHash looks up a pod in the watch, even if it is broken. It does not block.
func (in *Inspector) PodByHash(hash []byte) (_ PodRef, found bool) {
	if in.pods == nil || len(hash) != len(podHash{}) {
		return PodRef{}, false
	}
	if p := in.pods.get(podHash(hash)); p != nil {
		return p.ref(), true
	}
	return PodRef{}, false
}

// Running is like PodIndex.Running. known is false if pods are not watched.
func (in *Inspector) Running(hash []byte, namespace, account string) (running, known bool) {
	if in.pods == nil {
		return false, false
	}
	return in.pods.Running(hash, namespace, account)
}

// LivePod returns the pod with a csr.PodHash, or nil if it has finished, is being deleted, or is on a node that
// Kubernetes has given up. Pods must be watched.
func (in *Inspector) LivePod(hash [16]byte) *podwatch.Pod {
	if p := in.pods.get(hash); p != nil && p.stays() && !in.pods.NodeGivenUp(p.Node) {
		return (*podwatch.Pod)(p)
	}
	return nil
}

// LivePodsOn returns the pods of a node that LivePod would return.
func (in *Inspector) LivePodsOn(node string) []*podwatch.Pod {
	if in.pods.NodeGivenUp(node) {
		return nil
	}
	return in.pods.stayingOn(node)
}

// AccountDeleted reports whether the watch of ServiceAccounts is up to date, and lacks one.
func (in *Inspector) AccountDeleted(namespace, name string) bool {
	return in.accounts != nil && in.accounts.deleted(namespace, name)
}
