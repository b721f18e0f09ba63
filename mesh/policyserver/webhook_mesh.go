package policyserver

import (
	"bytes"

	admissionv1 "k8s.io/api/admission/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	exact "k8s.io/apimachinery/pkg/util/json"

	"github.com/chancery-project/chancery/mesh/destinationrule"
	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/unenforced"
	"github.com/chancery-project/chancery/policy"
)

// meshKinds are the service registry's kinds that the webhook validates if its configuration sends them. That does not
// depend on the group `mesh`, so that their objects can be written before it is enabled.
var meshKinds = []*registry.Kind{
	destinationrule.Kind, kuma.ExternalServices, kuma.TrafficPermissions, kuma.MeshTrafficPermissions,
	registry.ServiceEntries, registry.WorkloadEntries, registry.Sidecars,
}

// parseMeshObject returns the name and problems of an object of meshKinds, or of a kind that is not implemented.
func (d *Controller) parseMeshObject(data []byte, namespace string) (_ policy.Object, ours bool) {
	var head metav1.PartialObjectMetadata
	_ = exact.Unmarshal(data, &head) // without a kind it matches none
	ref := policy.Ref{Group: head.GroupVersionKind().Group, Kind: head.Kind, Namespace: namespace, Name: head.Name}
	cluster := d.hookCluster().name
	for _, k := range meshKinds {
		if k.Kind != ref.Kind || k.Group != ref.Group || (k == registry.Sidecars && !d.env.MeshFiles.Sidecars) {
			continue
		}
		o := registry.Decode(cluster, k, data, namespace)
		ref.Namespace = o.Namespace
		if admit := d.mesh.proxies.Admit; admit != nil && len(o.Errors) == 0 {
			o.Warnings = append(o.Warnings, admit(o)...)
		}
		o.Warnings = append(o.Warnings, kuma.ScopeWarnings(o)...)
		return policy.Object{Ref: ref, Errors: o.Errors, Warnings: o.Warnings}, true
	}
	for _, k := range unenforced.Kinds {
		if k.Kind != ref.Kind || k.Group != ref.Group {
			continue
		}
		o := policy.Object{Ref: ref}
		gap := k.Gap(data)
		if gap != "" && d.configures(cluster, k.Group) && !d.surveyed().leftToIstio(cluster, namespace) {
			o.Warnings = []policy.Problem{{Message: "not enforced: " + gap}}
		}
		return o, true
	}
	return policy.Object{}, false
}

// ownsCRDsVariable is set by a chart that installs Istio's CRDs.
const ownsCRDsVariable = "CHANCERY_OWNS_MESH_CRDS"

// refuseEntry returns why Istio would refuse a ServiceEntry. An update that leaves a stored spec as it is may proceed.
func refuseEntry(q *admissionv1.AdmissionRequest) []policy.Problem {
	if q.Kind.Group != registry.ServiceEntries.Group || q.Kind.Kind != registry.ServiceEntries.Kind {
		return nil
	}
	var options metav1.CreateOptions
	var before, after withSpec
	// What is absent stays empty.
	_ = exact.Unmarshal(q.Options.Raw, &options)
	_ = exact.Unmarshal(q.OldObject.Raw, &before)
	_ = exact.Unmarshal(q.Object.Raw, &after)
	if q.Operation == admissionv1.Update && bytes.Equal(before.Spec, after.Spec) {
		return nil
	}
	return registry.IstioRefuses(q.Object.Raw, options.FieldValidation == metav1.FieldValidationStrict)
}
