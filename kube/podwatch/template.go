package podwatch

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/kube/names"
	"github.com/chancery-project/chancery/kube/volumes"
)

const (
	// MaxMetadata bounds the labels and mesh annotations that a record keeps, as Size counts them.
	MaxMetadata = 64 << 10
	// maxProbe bounds the annotations about a pod's programs.
	maxProbe = 512
	// maxVariable bounds an environment variable that a record keeps.
	maxVariable = 4096
	// entryOverhead approximates the memory of a label or an annotation besides its text.
	entryOverhead = 48
)

// Template is what the replicas of a workload have in common. Equal ones are the same pointer. It is immutable.
type Template struct {
	Namespace string
	Account   string // empty for a static pod
	// Labels is nil if they exceed MaxMetadata, unless Needs.Ports is set.
	Labels map[string]string
	// LabelsDropped marks a pod whose labels exceed MaxMetadata and are not kept.
	LabelsDropped bool
	// HostNetwork marks a pod in the host's network. It is set only with Needs.Labels, Needs.Mesh or Needs.Ports.
	HostNetwork bool
	// Injected marks a pod that Chancery has given a proxy.
	Injected bool
	// Injectable marks a pod without any proxy that has not opted out. OptedIn marks one whose own label asks for one.
	Injectable, OptedIn bool
	// Frozen marks a pod that mounts its SVID by a subPath, and so never sees a renewal.
	Frozen bool
	// Sidecar marks a pod with Istio's sidecar, which a gateway is not. Ambient marks one that ztunnel serves.
	Sidecar, Ambient bool
	// OnDemand marks a pod that declares that its Istio sidecar does not renew; see names.RenewsOnDemand.
	OnDemand bool
	// Probe and KeysInMemory are the annotations chancery.dev/probe and chancery.dev/keys-in-memory. They are set with
	// Needs.Labels, and cut short if they are too long to be valid.
	Probe, KeysInMemory string
	// Choices are the annotations about the pod's SVIDs.
	Choices names.PodAnnotations

	// These are set with Needs.Mesh. Annotations are those of MeshEntries, and nil if MetadataSize exceeds MaxMetadata.
	Annotations          map[string]string
	MetadataSize         int
	OwnerKind, OwnerName string

	// Ports is set with Needs.Ports. It is the JSON of a pod with only Linkerd's annotations, the owners, and the ports
	// and HTTP probes of the containers.
	Ports string
	// InboundDefault and ClusterNetworks are set with Needs.Ports, from the environment of Linkerd's proxy.
	InboundDefault, ClusterNetworks string
}

// Size returns the memory that labels or annotations take.
func Size(all map[string]string) (size int) {
	for key, value := range all {
		size += entryOverhead + len(key) + len(value)
	}
	return size
}

var meshDomains = []string{"istio.io/", "kuma.io/", "chancery.dev/", "service.kubernetes.io/"}

// MeshEntries returns the labels or annotations of meshes and of Kubernetes' topology, or nil.
func MeshEntries(all map[string]string) map[string]string { return entriesOf(all, meshDomains...) }

// entriesOf returns the entries whose keys contain one of the domains, or nil.
func entriesOf(all map[string]string, domains ...string) (kept map[string]string) {
	for key, value := range all {
		if slices.ContainsFunc(domains, func(d string) bool { return strings.Contains(key, d) }) {
			kept = collect.Put(kept, key, value)
		}
	}
	return kept
}

// templates holds the Templates that records use, so that equal ones are shared.
type templates struct{ sharedValues[Template] }

// of returns the shared Template of a pod, with the fields that needs asks for.
func (ts *templates) of(o *corev1.Pod, needs *Needs) *Template {
	t := Template{Namespace: o.Namespace, Account: o.Spec.ServiceAccountName, Choices: names.AnnotationsOf(o.Annotations)}
	t.Injected = dataplane.OfPod(o.Labels, nil) == dataplane.Injected
	t.Injectable = isInjectable(o)
	t.OptedIn = o.Labels[dataplane.InjectLabel] == "enabled"
	t.Frozen = volumes.UseOf(&o.Spec).Frozen
	t.Sidecar = dataplane.HasIstioSidecar(o.Labels, o.Annotations)
	t.OnDemand = names.RenewsOnDemand(o.Annotations)
	t.Ambient = dataplane.OfPod(nil, o.Annotations) == dataplane.Ztunnel
	size := Size(o.Labels)
	if needs.Labels || needs.Mesh || needs.Ports {
		t.HostNetwork = o.Spec.HostNetwork
		t.LabelsDropped = size > MaxMetadata && !needs.Ports
		if !t.LabelsDropped {
			t.Labels = o.Labels
		}
	}
	if needs.Labels {
		t.Probe = strings.Clone(text.Clip(o.Annotations[names.ProbeAnnotation], maxProbe))
		t.KeysInMemory = strings.Clone(text.Clip(o.Annotations[names.KeysInMemoryAnnotation], maxProbe))
	}
	if needs.Mesh {
		t.Annotations = MeshEntries(o.Annotations)
		t.MetadataSize = size + Size(t.Annotations)
		if t.MetadataSize > MaxMetadata {
			t.Annotations = nil
		}
		if owners := o.OwnerReferences; len(owners) > 0 {
			t.OwnerKind, t.OwnerName = dataplane.WorkloadOf(owners[0].Kind, owners[0].Name, o.Labels)
		}
	}
	if needs.Ports {
		t.Ports = portsOf(o)
		t.InboundDefault = linkerdVariable(o, "LINKERD2_PROXY_INBOUND_DEFAULT_POLICY")
		t.ClusterNetworks = linkerdVariable(o, "LINKERD2_PROXY_POLICY_CLUSTER_NETWORKS")
	}
	return ts.get(t.sum(), func() *Template {
		kept := new(t)
		kept.Namespace = Intern(t.Namespace)
		kept.OwnerKind = Intern(t.OwnerKind)
		kept.Labels = InternEntries(t.Labels)
		kept.Annotations = InternEntries(t.Annotations)
		return kept
	})
}

// isInjectable reports whether a pod has no proxy, although it could get one and has not opted out.
func isInjectable(o *corev1.Pod) bool {
	_, static := o.Annotations[corev1.MirrorPodAnnotationKey]
	return !static && dataplane.OfPod(o.Labels, o.Annotations) == dataplane.None &&
		!dataplane.OptedOut(dataplane.Pod{Namespace: o.Namespace, Labels: o.Labels, HostNetwork: o.Spec.HostNetwork})
}

// sum returns a hash that identifies a Template. It must cover every field. It resists collisions, because tenants
// choose its input.
func (t *Template) sum() [sha256.Size]byte {
	data := make([]byte, 0, 1024)
	number := func(n int) { data = binary.AppendUvarint(data, uint64(n)) }
	text := func(s string) { number(len(s)); data = append(data, s...) }
	for _, s := range [...]string{t.Namespace, t.Account, t.OwnerKind, t.OwnerName, t.Ports, t.Probe, t.KeysInMemory} {
		text(s)
	}
	text(t.InboundDefault)
	text(t.ClusterNetworks)
	text(t.Choices.KeyType)
	text(t.Choices.TTL)
	for _, entries := range [...]map[string]string{t.Labels, t.Annotations} {
		keys := make([]string, 0, 16)
		for key := range entries {
			keys = append(keys, key)
		}
		slices.Sort(keys)
		number(len(keys))
		for _, key := range keys {
			text(key)
			text(entries[key])
		}
	}
	for _, set := range [...]bool{
		t.HostNetwork, t.LabelsDropped, t.Injected, t.Injectable, t.OptedIn, t.Frozen, t.Sidecar, t.Ambient, t.OnDemand,
	} {
		data = append(data, 0)
		if set {
			data[len(data)-1] = 1
		}
	}
	number(t.MetadataSize)
	return sha256.Sum256(data)
}

// linkerdVariable returns the first value of an environment variable in a pod, which is the one that Linkerd's injector
// has set. It skips values that are too long to keep.
func linkerdVariable(o *corev1.Pod, name string) string {
	for _, c := range slices.Concat(o.Spec.InitContainers, o.Spec.Containers) {
		for _, e := range c.Env {
			if e.Name == name && len(e.Value) <= maxVariable {
				return e.Value
			}
		}
	}
	return ""
}

// portsOf returns the value of Template.Ports.
func portsOf(o *corev1.Pod) string {
	probe := func(p *corev1.Probe) *corev1.Probe {
		if p == nil || p.HTTPGet == nil {
			return nil
		}
		get := &corev1.HTTPGetAction{Path: p.HTTPGet.Path, Port: p.HTTPGet.Port}
		return &corev1.Probe{ProbeHandler: corev1.ProbeHandler{HTTPGet: get}}
	}
	out := corev1.Pod{ObjectMeta: metav1.ObjectMeta{
		Labels:      map[string]string{"pod-template-hash": o.Labels["pod-template-hash"]},
		Annotations: entriesOf(o.Annotations, "config.linkerd.io/"), OwnerReferences: o.OwnerReferences,
	}}
	for _, c := range slices.Concat(o.Spec.Containers, o.Spec.InitContainers) {
		out.Spec.Containers = append(out.Spec.Containers, corev1.Container{
			Ports: c.Ports, LivenessProbe: probe(c.LivenessProbe), ReadinessProbe: probe(c.ReadinessProbe),
			StartupProbe: probe(c.StartupProbe),
		})
	}
	data, _ := json.Marshal(&out) // only strings and numbers
	return string(data)
}
