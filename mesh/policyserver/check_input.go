package policyserver

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/kube/volumes"
	"github.com/chancery-project/chancery/mesh/inject"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/lint"
	"github.com/chancery-project/chancery/policy/parse"
)

// This file gives `policy check` what it would otherwise read from files or with a kubeconfig. The server's watches
// keep no ports of containers, so it lists pods and Services for each such call.

const (
	// listTimeout leaves time to answer before the command gives up.
	listTimeout = 20 * time.Second
	listPage    = 500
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
		_, name = podwatch.Owner(owners[0].Kind, owners[0].Name, o.Labels)
	}
	about := func(mistake string) string { return fmt.Sprintf("workload %s/%s: %s", o.Namespace, name, mistake) }
	in.Warn(lint.Reading, collect.Map(volumes.Check(&o.Spec), about)...)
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

// ExportCheckInput answers a call of ExportPolicies that asks for a CheckInput. more adds the part of the service
// registry, for a cluster or, with "", for all.
func (d *Controller) ExportCheckInput(
	ctx context.Context, more func(cluster string, to *CheckInput),
) (*chanceryv1.ExportPoliciesResponse, error) {
	if err := d.admit(ctx, "policies exported"); err != nil {
		return nil, err
	}
	cluster, err := d.exportedCluster(ctx)
	if err != nil {
		return nil, err
	}
	in := new(CheckInput)
	ignored, unknown := d.Ignored()
	in.Notes = unknown
	in.Warn(lint.Ignored, slices.Concat(ignored, d.files.Warnings())...)
	d.addClusters(ctx, cluster, in)
	more(cluster, in)
	data, err := json.Marshal(in)
	if err == nil && len(data) > maxExported {
		in.Objects = nil
		in.Notes = append(in.Notes, "the server's pods and Services are too large to export, so ports were not "+
			"checked; add --kubeconfig")
		data, err = json.Marshal(in)
	}
	if err != nil {
		return nil, status.Error(codes.Internal, err.Error())
	}
	return &chanceryv1.ExportPoliciesResponse{CheckInput: data}, nil
}

// addClusters adds the pods and Services of one cluster or, with "", of all. Half of them would make lints misjudge
// ports, so it adds a note instead if it cannot list a cluster in full.
func (d *Controller) addClusters(ctx context.Context, only string, in *CheckInput) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	d.listing.Lock() // viewers must not multiply the load on API servers
	defer d.listing.Unlock()
	for _, c := range d.env.Clusters {
		if only != "" && c.Name != only {
			continue
		}
		before := len(in.Objects)
		if err := d.addCluster(ctx, c.Name, c.Kubeconfig, in); err != nil {
			in.Objects = in.Objects[:before]
			in.Notes = append(in.Notes, fmt.Sprintf("the ports of cluster %s were not checked, because the server "+
				"cannot list its pods and Services (%.300s); add --kubeconfig", c.Name, err))
		}
	}
}

func (d *Controller) addCluster(ctx context.Context, name, kubeconfig string, in *CheckInput) error {
	view, err := d.env.PodWatch.API(name, kubeconfig)
	if err != nil {
		return err
	}
	scheme := runtime.NewScheme()
	scheme.AddKnownTypes(corev1.SchemeGroupVersion, &corev1.PodList{}, &corev1.ServiceList{})
	metav1.AddToGroupVersion(scheme, corev1.SchemeGroupVersion)
	client := view.Group(scheme, corev1.SchemeGroupVersion)
	page := func(resource, next string, into runtime.Object) error {
		request := client.Get().Resource(resource).Param("limit", fmt.Sprint(listPage)).Param("continue", next)
		return request.Do(ctx).Into(into)
	}
	for next, first := "", true; first || next != ""; first = false {
		var list corev1.ServiceList
		if err := page("services", next, &list); err != nil {
			return err
		}
		for i := range list.Items {
			in.addService(&list.Items[i])
		}
		next = list.Continue
	}
	for next, count := "", 0; count == 0 || next != ""; count += listPage {
		var list corev1.PodList
		if count >= parse.MaxExportedPods {
			return fmt.Errorf("it has more than %d pods", parse.MaxExportedPods)
		} else if err := page("pods", next, &list); err != nil {
			return err
		}
		for i := range list.Items {
			in.addPod(&list.Items[i])
		}
		next = list.Continue
	}
	return nil
}
