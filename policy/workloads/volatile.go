package workloads

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"strconv"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

const (
	podNameLabel  = "statefulset.kubernetes.io/pod-name"
	podIndexLabel = "apps.kubernetes.io/pod-index"
)

// volatile labels are set by controllers, and differ between the pods of one workload. They are set aside, so that
// those pods form one workload, unless a policy selects on them.
var volatile = []string{
	"pod-template-hash", "controller-revision-hash", podNameLabel, podIndexLabel, "batch.kubernetes.io/controller-uid",
	"controller-uid", "batch.kubernetes.io/job-name", "job-name", "pod-template-generation",
}

// IsVolatile reports whether controllers set a label to values that differ between the pods of one workload.
func IsVolatile(key string) bool { return slices.Contains(volatile, key) }

// identifiesPod reports whether a label has another value for each pod of a StatefulSet.
func identifiesPod(key string) bool { return key == podNameLabel || key == podIndexLabel }

// instance is a pod of a workload, with its volatile labels.
type instance struct {
	name   string
	labels map[string]string
	// A StatefulSet's manifest stands for this many pods, numbered from first.
	first, replicas int
}

// setAside removes the volatile labels from the workload, and keeps them with its only pod, which gets the given name.
func (w *Workload) setAside(name string) {
	p := instance{name: name, labels: map[string]string{}}
	for _, key := range volatile {
		if value, ok := w.Labels[key]; ok {
			p.labels[key] = value
			delete(w.Labels, key)
		}
	}
	w.pods = []instance{p}
}

// maxReplicas is the most pods that Kubernetes supports in a cluster.
const maxReplicas = 150_000

// predictPods adds the volatile labels that follow from a controller's manifest.
func (w *Workload) predictPods(kind string, first, replicas int) {
	switch template := w.pods[0]; kind {
	case "Job":
		template.labels["job-name"] = w.Name
		template.labels["batch.kubernetes.io/job-name"] = w.Name
	case "StatefulSet":
		w.pods[0].first = first
		w.pods[0].replicas = max(replicas, 1)
	}
}

// instances returns the workload's pods, of which there is at least one.
func (w *Workload) instances() (all []instance) {
	for _, p := range w.pods {
		if p.replicas == 0 {
			all = append(all, p)
		}
		for i := range p.replicas {
			index := strconv.Itoa(p.first + i)
			one := instance{name: w.Name + "-" + index, labels: maps.Clone(p.labels)}
			one.labels[podNameLabel] = one.name
			one.labels[podIndexLabel] = index
			all = append(all, one)
		}
	}
	if all == nil {
		return []instance{{}}
	}
	return all
}

// VolatileIn returns the volatile labels that an object's JSON mentions, and that it may therefore select on.
func VolatileIn(object []byte) (keys []string) {
	for _, key := range volatile {
		namesReplicaSet := key == "pod-template-hash" && bytes.Contains(object, []byte(`"ReplicaSet"`))
		if namesReplicaSet || bytes.Contains(object, []byte(`"`+key+`"`)) {
			keys = append(keys, key)
		}
	}
	return keys
}

// NameOf returns the NAMESPACE/NAME that OfPod and Distinguish would give a pod's workload, without building it.
func NameOf(p *policy.Workload, keys []string) string {
	name := controllerOf(p)
	for _, key := range keys {
		if _, ok := p.Labels[key]; ok && identifiesPod(key) {
			name = p.Name
		}
	}
	return p.Namespace + "/" + cmp.Or(name, p.ServiceAccount)
}

// Distinguish returns the workloads with these volatile labels restored, and joined. Pods that differ in them become
// separate workloads; those of a StatefulSet get their own names.
func Distinguish(all []*Workload, keys []string) []*Workload {
	if len(keys) == 0 {
		return Join(all)
	}
	var out []*Workload
	for _, w := range all {
		for _, p := range w.instances() {
			one := *w
			one.Labels = maps.Clone(w.Labels)
			one.pods = []instance{p}
			for key, value := range p.labels {
				if !slices.Contains(keys, key) {
					continue
				}
				one.Labels = collect.Put(one.Labels, key, value)
				if p.name != "" && identifiesPod(key) {
					one.Name = p.name
					one.owner = w.Name
				}
			}
			out = append(out, &one)
		}
	}
	return Join(out)
}
