package podauth

import (
	"context"
	"errors"
	"maps"
	"path"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/kube/reload"
	"github.com/chancery-project/chancery/kube/volumes"
)

// PodState is what the watch and the API server say about a pod.
type PodState struct {
	Watched     bool   // if not, the rest is zero
	WatchError  string // why the watch cannot be relied on
	LookupError string // why the API server could not be asked; the pod is then described from the watch

	// Found says that the pod exists, InWatch that the watch has it with the same UID, and Live that it may get SVIDs.
	Found, InWatch, Live             bool
	UID, Node, ServiceAccount, Phase string
	AccountDeleted                   bool
	AccountError                     string // why the ServiceAccount could not be checked

	NodeAgents    []string // the configured accounts; ztunnel's only if it may serve the pod
	NodeAgentPods []string // NAMESPACE/NAME of their pods on this pod's node
	// Addresses are those of the pod and of NodeAgentPods, to recognize their unauthenticated requests.
	Addresses []string

	VolumeMistakes []string // mistakes in the pod's use of the CSI driver's volumes, and of the annotation for reloads
}

// InspectPod describes a pod. It asks the API server too, because the watch does not have terminated pods.
func (in *Inspector) InspectPod(ctx context.Context, namespace, name string) PodState {
	w := in.pods
	now := time.Now()
	if w == nil {
		return PodState{}
	}
	s := PodState{Watched: true, WatchError: w.missing(now), NodeAgents: slices.Sorted(maps.Keys(w.nodeAgents))}
	if lag, _ := w.watch.Lag(now); s.WatchError == "" && lag > maxNodeLag {
		s.WatchError = "the watch has been broken for " + lag.Round(time.Second).String()
	}
	watched := (*pod)(w.shared.Get(namespace, name))
	var p *pod
	if o, err := in.lookUp(ctx, podName{namespace, name}); err != nil {
		p = watched
		s.LookupError = err.Error()
	} else if o != nil {
		p = w.podOf(o)
		s.Phase = string(o.Status.Phase)
		s.Addresses = addressesOf(o)
		s.VolumeMistakes = append(volumes.Check(&o.Spec), reload.Check(o, "")...)
		if dataplane.OfPod(nil, o.Annotations) != dataplane.Ztunnel {
			s.NodeAgents = slices.DeleteFunc(s.NodeAgents, func(account string) bool {
				return path.Base(account) == dataplane.ZtunnelAccount
			})
		}
	}
	if p == nil {
		return s
	}
	s.Found = true
	s.InWatch = watched != nil && watched.UID == p.UID
	s.Live = p.alive(now)
	s.UID = p.UID
	s.Node = p.Node
	s.ServiceAccount = p.Account
	if in.accounts != nil && p.Account != "" {
		if d, ok := errors.AsType[*csr.Denial](in.accounts.checkExists(ctx, namespace, p.Account, "")); ok {
			s.AccountDeleted = d.Reason == csr.ReasonAccountGone
			if !s.AccountDeleted {
				s.AccountError = d.Detail
			}
		}
	}
	for i, agent := range w.agentsOn(p.Node, s.NodeAgents) {
		s.NodeAgentPods = append(s.NodeAgentPods, agent.namespace+"/"+agent.name)
		if s.LookupError == "" && i < maxAgentLookups {
			if o, _ := in.lookUp(ctx, agent); o != nil { // without its addresses, fewer refusals are shown
				s.Addresses = append(s.Addresses, addressesOf(o)...)
			}
		}
	}
	slices.Sort(s.NodeAgentPods)
	return s
}

// maxAgentLookups allows for an agent and a ztunnel, each during a rollout.
const maxAgentLookups = 4

// lookUp gets a pod from the API server. It is nil if there is none.
func (in *Inspector) lookUp(ctx context.Context, n podName) (*corev1.Pod, error) {
	ctx, cancel := context.WithTimeout(ctx, podTimeout)
	defer cancel()
	o, err := in.client.getPod(ctx, n.namespace, n.name)
	if apierrors.IsNotFound(err) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return o, nil
}

func addressesOf(o *corev1.Pod) []string {
	return collect.Map(o.Status.PodIPs, func(ip corev1.PodIP) string { return ip.IP })
}
