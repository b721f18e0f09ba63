package reload

import (
	"cmp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/kube/dataplane"
)

// Profile is what a pod's spec and status say about signaling or restarting it. It is immutable.
type Profile struct {
	Value string // of the pod's own annotation
	// Mistake says why that annotation cannot take effect, whatever the servers' settings are, or is "".
	Mistake string
	Target  Target // set if it asks for a signal, and a container can get that

	Owner Owner
	// Finishes marks a pod that runs to completion, as that of a Job does.
	Finishes bool
	// HasEmptyDir marks a pod with an emptyDir that no injector has added. An eviction deletes its data.
	HasEmptyDir bool
	ReadySince  time.Time // zero unless it is ready
	Reads       []Read
}

// Owner is the workload that replaces an evicted pod. It is zero for a bare or static pod.
type Owner struct{ APIVersion, Kind, Name string }

// String returns the kind and the name.
func (o Owner) String() string { return o.Kind + " " + o.Name }

// IsBuiltIn reports whether it is a Deployment, a ReplicaSet, a StatefulSet or a DaemonSet.
func (o Owner) IsBuiltIn() bool {
	return o.APIVersion == "apps/v1" &&
		slices.Contains([]string{"Deployment", "ReplicaSet", "StatefulSet", "DaemonSet"}, o.Kind)
}

// injectedVolumes are the prefixes of the volumes that the injectors of meshes add. Their proxies keep no data there.
var injectedVolumes = []string{
	"chancery-proxy-", "linkerd-", "istio-", "workload-socket", "credential-socket", "workload-certs",
}

// ProfileOf describes a pod.
func ProfileOf(o *corev1.Pod) *Profile {
	p := &Profile{Value: ValueOf(o.Annotations), Owner: ownerOf(o), Reads: readsOf(o)}
	p.Finishes = cmp.Or(o.Spec.RestartPolicy, corev1.RestartPolicyAlways) != corev1.RestartPolicyAlways
	p.HasEmptyDir = slices.ContainsFunc(o.Spec.Volumes, func(v corev1.Volume) bool {
		return v.EmptyDir != nil &&
			!slices.ContainsFunc(injectedVolumes, func(prefix string) bool { return strings.HasPrefix(v.Name, prefix) })
	})
	for _, c := range o.Status.Conditions {
		if c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue {
			p.ReadySince = cmp.Or(c.LastTransitionTime.Time, time.Unix(1, 0))
		}
	}
	request, err := Parse(p.Value)
	if request.Signal != "" {
		p.Target, err = targetOf(o, request)
	}
	if err != nil {
		p.Mistake = err.Error()
	} else if request.Restart {
		p.Mistake = p.WhyNeverEvicted()
	}
	return p
}

// WhyNeverEvicted returns why no consent lets Chancery evict the pod, or "".
func (p *Profile) WhyNeverEvicted() string {
	switch {
	case p.Finishes:
		return "Chancery never evicts a pod that runs to completion, such as that of a Job"
	case p.Owner.Kind == "":
		return "Chancery never evicts a pod without an owner, because nothing would replace it"
	}
	return ""
}

// ownerOf returns a pod's controller. A Deployment stands for its ReplicaSets.
func ownerOf(o *corev1.Pod) Owner {
	ref := metav1.GetControllerOf(o)
	if ref == nil || ref.Kind == "Node" {
		return Owner{}
	}
	kind, name := dataplane.WorkloadOf(ref.Kind, ref.Name, o.Labels)
	return Owner{ref.APIVersion, kind, name}
}

// statusOf returns the status of a container, which is empty if the kubelet has reported none.
func statusOf(o *corev1.Pod, container string) corev1.ContainerStatus {
	for _, s := range slices.Concat(o.Status.InitContainerStatuses, o.Status.ContainerStatuses) {
		if s.Name == container {
			return s
		}
	}
	return corev1.ContainerStatus{}
}
