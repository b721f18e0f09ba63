package policyserver

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/kube/reload"
	"github.com/chancery-project/chancery/kube/volumes"
	"github.com/chancery-project/chancery/mesh/inject"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/lint"
)

// CheckInput is what `policy check` needs of a server besides its policies. Viewers get it, so it has only the fields
// of objects that lints read.
type CheckInput struct {
	// Objects are pods and Services.
	Objects []json.RawMessage `json:"objects,omitempty"`
	// Warnings are about the objects that the server does not export.
	Warnings []CheckWarning `json:"warnings,omitempty"`
	// Notes say what could not be checked.
	Notes []string `json:"notes,omitempty"`
	// ClosedBy names what turns passthrough off for the whole mesh, or is empty.
	ClosedBy string `json:"closedBy,omitempty"`

	said map[string]bool // the messages of Warn
}

// CheckWarning is a warning of `policy check`.
type CheckWarning struct {
	Lint    string      `json:"lint"`
	Object  *policy.Ref `json:"object,omitempty"`
	Field   string      `json:"field,omitempty"`
	Message string      `json:"message"`
}

// Warn adds warnings that name their objects themselves, each once.
func (in *CheckInput) Warn(id string, messages ...string) {
	for _, message := range messages {
		if !in.said[message] {
			in.said = collect.Put(in.said, message, true)
			in.Warnings = append(in.Warnings, CheckWarning{Lint: id, Message: message})
		}
	}
}

// AddDocument adds a document of a file if it is a valid pod or Service. namespace is the default namespace.
func (in *CheckInput) AddDocument(d yamldoc.Document, namespace string) {
	var pod corev1.Pod
	var service corev1.Service
	switch {
	case d.Group() != "":
	case d.Kind == "Pod" && json.Unmarshal(d.JSON, &pod) == nil:
		pod.Namespace = cmp.Or(pod.Namespace, namespace)
		in.addPod(&pod)
	case d.Kind == "Service" && json.Unmarshal(d.JSON, &service) == nil:
		service.Namespace = cmp.Or(service.Namespace, namespace)
		in.addService(&service)
	}
}

// addPod adds a pod that has not terminated, and the mistakes in its volumes and metadata.
func (in *CheckInput) addPod(o *corev1.Pod) {
	if o.Status.Phase == corev1.PodSucceeded || o.Status.Phase == corev1.PodFailed {
		return
	}
	containers := collect.Map(slices.Concat(o.Spec.Containers, o.Spec.InitContainers),
		func(c corev1.Container) corev1.Container { return corev1.Container{Ports: c.Ports} })
	in.add("Pod", &o.ObjectMeta, corev1.PodSpec{ServiceAccountName: o.Spec.ServiceAccountName, Containers: containers})
	name := o.Name
	if owners := o.OwnerReferences; len(owners) > 0 { // the pods of one workload have the same mistakes
		_, name = dataplane.WorkloadOf(owners[0].Kind, owners[0].Name, o.Labels)
	}
	about := func(mistake string) string { return fmt.Sprintf("workload %s/%s: %s", o.Namespace, name, mistake) }
	in.Warn(lint.Reading, collect.Map(append(volumes.Check(&o.Spec), reload.Check(o, "")...), about)...)
	if by := dataplane.OfPod(o.Labels, o.Annotations); by == dataplane.None || by == dataplane.Injected {
		in.Warn(lint.Ignored, collect.Map(inject.Review(o.Labels, o.Annotations), about)...)
	}
}

func (in *CheckInput) addService(o *corev1.Service) {
	in.add("Service", &o.ObjectMeta, corev1.ServiceSpec{Selector: o.Spec.Selector, Ports: o.Spec.Ports})
}

func (in *CheckInput) add(kind string, m *metav1.ObjectMeta, spec any) {
	data, _ := json.Marshal(map[string]any{ // only strings and numbers
		"apiVersion": "v1", "kind": kind, "spec": spec, "metadata": metav1.ObjectMeta{
			Name: m.Name, Namespace: m.Namespace, UID: m.UID, Labels: m.Labels, OwnerReferences: m.OwnerReferences,
		},
	})
	in.Objects = append(in.Objects, data)
}
