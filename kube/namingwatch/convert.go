package namingwatch

import (
	stdjson "encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/netip"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/json"

	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/trust/naming"
)

// customObject is an object of a CustomResourceDefinition. Its spec is decoded separately, so that one invalid spec
// does not fail the whole list.
type customObject struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`
	Spec              stdjson.RawMessage `json:"spec"`
}

// DeepCopyObject implements runtime.Object.
func (c *customObject) DeepCopyObject() runtime.Object {
	out := *c
	out.ObjectMeta = *c.ObjectMeta.DeepCopy()
	return &out
}

// Istio's annotations of Services.
const (
	kubernetesAccounts = "alpha.istio.io/kubernetes-serviceaccounts"
	canonicalAccounts  = "alpha.istio.io/canonical-serviceaccounts"
)

// convert extracts the fields that naming needs. kind is needed only to tell a ServiceEntry from a
// WorkloadEntry, which are both a customObject.
func convert(kind naming.Kind, o any) naming.Object {
	switch o := o.(type) {
	case *corev1.Pod:
		return &naming.Pod{
			Addresses: pairOf(podwatch.AddressesOf(&o.Status)), HostNetwork: o.Spec.HostNetwork,
			Namespace: o.Namespace, Name: o.Name, UID: naming.UIDOf(string(o.UID)), Account: o.Spec.ServiceAccountName,
			Ended:  o.Status.Phase == corev1.PodSucceeded || o.Status.Phase == corev1.PodFailed,
			Labels: naming.LabelsOf(o.Labels),
		}
	case *corev1.Service:
		return ServiceOf(o)
	case *discoveryv1.EndpointSlice:
		return SliceOf(o)
	}
	if kind == naming.KindEntry {
		return entryOf(o.(*customObject))
	}
	return workloadOf(o.(*customObject))
}

// pairOf returns a pod's addresses, of which it has one for each IP family.
func pairOf(all []netip.Addr) (pair [2]netip.Addr) {
	copy(pair[:], all)
	return pair
}

// ServiceOf extracts the fields that naming needs from a Service.
func ServiceOf(o *corev1.Service) *naming.Service {
	return &naming.Service{
		Namespace: o.Namespace, Name: o.Name, External: o.Spec.Type == corev1.ServiceTypeExternalName,
		Selector: naming.LabelsOf(o.Spec.Selector),
		Accounts: o.Annotations[kubernetesAccounts], IDs: o.Annotations[canonicalAccounts],
	}
}

// SliceOf extracts the fields that naming needs from an EndpointSlice. Pods gets every pod that an endpoint refers
// to. Endpoints gets the addresses of the endpoints that have no targetRef or refer to a pod of another namespace.
func SliceOf(o *discoveryv1.EndpointSlice) *naming.Slice {
	out := &naming.Slice{Namespace: o.Namespace, Name: o.Name, Service: o.Labels[discoveryv1.LabelServiceName]}
	for i := range o.Endpoints {
		target := o.Endpoints[i].TargetRef
		if target == nil {
			addEndpoint(out, o, i, naming.PodRef{})
		}
		if target == nil || target.Kind != "Pod" || target.Name == "" {
			continue
		}
		ref := naming.PodRef{Name: target.Name, UID: naming.UIDOf(string(target.UID))}
		if target.Namespace != o.Namespace {
			ref.Namespace = target.Namespace
		}
		if ref.Namespace != "" {
			addEndpoint(out, o, i, ref)
		}
		if out.Pods == nil {
			out.Pods = make([]naming.PodRef, 0, len(o.Endpoints)-i)
		}
		out.Pods = append(out.Pods, ref)
	}
	return out
}

// addEndpoint adds an endpoint with its first address. Kubernetes gives the others no meaning.
func addEndpoint(out *naming.Slice, o *discoveryv1.EndpointSlice, i int, pod naming.PodRef) {
	if texts := o.Endpoints[i].Addresses; len(texts) > 0 && o.AddressType != discoveryv1.AddressTypeFQDN {
		if a, err := netip.ParseAddr(texts[0]); err == nil {
			out.Endpoints = append(out.Endpoints, naming.Endpoint{Address: a.Unmap(), Pod: pod})
		}
	}
}

// entrySpec holds the ServiceEntry fields that naming needs. Istio's own types are not linked for so few fields.
type entrySpec struct {
	Hosts            []string `json:"hosts"`
	SubjectAltNames  []string `json:"subjectAltNames"`
	WorkloadSelector *struct {
		Labels map[string]string `json:"labels"`
	} `json:"workloadSelector"`
	Endpoints []struct {
		ServiceAccount string `json:"serviceAccount"`
	} `json:"endpoints"`
}

// entryOf extracts the fields that naming needs from a ServiceEntry. It cuts each list one item beyond naming's limit,
// so that naming can still tell that the list is too long.
func entryOf(o *customObject) *naming.Entry {
	out := &naming.Entry{Namespace: o.Namespace, Name: o.Name}
	var spec entrySpec
	if err := decodeSpec(o.Spec, &spec); err != nil {
		out.Problem = err.Error()
		return out
	}
	if sel := spec.WorkloadSelector; sel != nil {
		if err := naming.CheckLabels(sel.Labels); err != nil {
			out.Problem = "spec.workloadSelector.labels: " + err.Error()
			return out
		}
		out.Selector = naming.LabelsOf(sel.Labels)
		if len(sel.Labels) == 0 {
			out.Note = "spec.workloadSelector has no labels; it is treated as selecting nothing, " +
				"since it would match every workload"
		}
	}
	out.Hosts = spec.Hosts[:min(len(spec.Hosts), naming.MaxHosts+1)]
	out.IDs = spec.SubjectAltNames[:min(len(spec.SubjectAltNames), naming.MaxNamed+1)]
	seen := map[string]bool{}
	for _, e := range spec.Endpoints {
		if a := e.ServiceAccount; a != "" && !seen[a] && len(out.Accounts) <= naming.MaxNamed {
			seen[a] = true
			out.Accounts = append(out.Accounts, a)
		}
	}
	return out
}

// workloadSpec holds the WorkloadEntry fields that naming needs.
type workloadSpec struct {
	ServiceAccount string            `json:"serviceAccount"`
	Labels         map[string]string `json:"labels"`
}

// workloadOf extracts the fields that naming needs from a WorkloadEntry.
func workloadOf(o *customObject) *naming.Workload {
	out := &naming.Workload{Namespace: o.Namespace, Name: o.Name}
	var spec workloadSpec
	if err := decodeSpec(o.Spec, &spec); err != nil {
		out.Problem = err.Error()
		return out
	}
	if err := naming.CheckLabels(spec.Labels); err != nil {
		out.Problem = "spec.labels: " + err.Error()
		return out
	}
	labels := map[string]string{}
	maps.Copy(labels, spec.Labels)
	maps.Copy(labels, o.Labels) // the object's own labels take precedence, as in Istio
	out.Account = spec.ServiceAccount
	out.Labels = naming.LabelsOf(labels)
	return out
}

// decodeSpec parses a spec. Known fields must have the right type; others are ignored.
func decodeSpec(raw stdjson.RawMessage, into any) error {
	if len(raw) == 0 || string(raw) == "null" {
		return errors.New("spec is missing")
	}
	if err := json.Unmarshal(raw, into); err != nil {
		return fmt.Errorf("spec: %w", err)
	}
	return nil
}

// Decode extracts the fields that naming needs from an object in JSON.
func Decode(kind naming.Kind, data []byte, namespace string) (naming.Object, error) {
	var o metav1.Object = &customObject{}
	switch kind {
	case naming.KindPod:
		o = &corev1.Pod{}
	case naming.KindService:
		o = &corev1.Service{}
	case naming.KindSlice:
		o = &discoveryv1.EndpointSlice{}
	}
	if err := stdjson.Unmarshal(data, o); err != nil {
		return nil, err
	}
	o.SetNamespace(namespace)
	return convert(kind, o), nil
}
