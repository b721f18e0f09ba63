package policyserver

import (
	"cmp"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	exact "k8s.io/apimachinery/pkg/util/json"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/kube/reload"
	"github.com/chancery-project/chancery/kube/volumes"
	"github.com/chancery-project/chancery/mesh/destinationrule"
	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/unenforced"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/policy/lint"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/policy/workloads"
)

// validator finds the errors and warnings of the objects that one cluster sends to the webhook.
type validator struct {
	env      Env
	cluster  string
	parser   parse.Parser
	mesh     *meshSettings
	coverage *Coverage // knows the cluster's pods and proxies
}

// parse returns an object with its problems, and false if the webhook has nothing to say about it.
func (v *validator) parse(data []byte, namespace string) (policy.Object, bool) {
	if o, is := v.reviewWorkload(data, namespace); is {
		return o, len(o.Warnings) > 0
	}
	// Without the group `linkerd`, Linkerd's kinds are left to another controller.
	if o, ours := v.parseMeshObject(data, namespace); ours || v.env.Linkerd == nil {
		return o, ours
	}
	p := v.parser
	p.DefaultNamespace = namespace
	return parseKnown(p, data, "admission")
}

// reviewWorkload returns the warnings about the volumes and reloads of a pod, of its controller or of its namespace. It
// never has errors.
func (v *validator) reviewWorkload(data []byte, namespace string) (_ policy.Object, isWorkload bool) {
	var head metav1.PartialObjectMetadata
	_ = exact.Unmarshal(data, &head) // after an error, the kind is empty and so not a workload's
	if head.APIVersion == "v1" && head.Kind == "Namespace" {
		namespace = head.Name
	} else if !workloads.Known(yamldoc.Document{APIVersion: head.APIVersion, Kind: head.Kind}) {
		return policy.Object{}, false
	}
	o := policy.Object{Ref: policy.Ref{Kind: head.Kind, Name: cmp.Or(head.Name, head.GenerateName)}}
	refusal := v.env.Restarts.Refusal(namespace)
	for _, mistake := range append(volumes.CheckObject(data), reload.CheckObject(data, refusal)...) {
		o.Warnings = append(o.Warnings, policy.Problem{Message: mistake})
	}
	return o, true
}

// meshKinds are the service registry's kinds that the webhook validates if its configuration sends them. That does not
// depend on the group `mesh`, so that their objects can be written before it is enabled.
var meshKinds = []*registry.Kind{
	destinationrule.Kind, kuma.ExternalServices, kuma.TrafficPermissions, kuma.MeshTrafficPermissions,
	registry.ServiceEntries, registry.WorkloadEntries, registry.Sidecars,
}

// parseMeshObject returns the name and problems of an object of meshKinds, or of a kind that is not implemented.
func (v *validator) parseMeshObject(data []byte, namespace string) (_ policy.Object, ours bool) {
	var head metav1.PartialObjectMetadata
	_ = exact.Unmarshal(data, &head) // without a kind it matches none
	ref := policy.Ref{Group: head.GroupVersionKind().Group, Kind: head.Kind, Namespace: namespace, Name: head.Name}
	cluster := v.cluster
	for _, k := range meshKinds {
		if k.Kind != ref.Kind || k.Group != ref.Group || (k == registry.Sidecars && !v.env.MeshFiles.Sidecars) {
			continue
		}
		o := registry.Decode(cluster, k, data, namespace)
		ref.Namespace = o.Namespace
		if admit := v.coverage.input.proxies.Admit; admit != nil && len(o.Errors) == 0 {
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
		if gap != "" && v.env.configures(cluster, k.Group) && !v.coverage.leftToIstio(cluster, namespace) {
			o.Warnings = []policy.Problem{{Message: "not enforced: " + gap}}
		}
		return o, true
	}
	return policy.Object{}, false
}

// lint returns the warnings that `chancery policy check` has for a valid object by itself.
func (v *validator) lint(o policy.Object) (errors, warnings []policy.Problem) {
	o.Warnings = nil // the webhook adds those
	if o.Ref.Group == linkerd.Group && o.Ref.Kind == linkerd.KindServerAuthorization {
		warnings = []policy.Problem{{Message: "ServerAuthorization is deprecated; `chancery policy convert` writes " +
			"the equivalent AuthorizationPolicy"}}
	}
	mesh := v.mesh.current()
	if o.Authorization != nil && v.selectsOnlyGateways(&o.Target) {
		mesh.Paths = policy.PathMerge
	}
	for _, f := range lint.Run(lint.Input{Mesh: mesh, Objects: []policy.Object{o}}) {
		if f.ID != lint.TokenNotRequired && f.ID != lint.NoTokens { // these two depend on other objects
			warnings = append(warnings, policy.Problem{Field: f.Field, Message: f.Message})
		}
	}
	return nil, warnings
}

// selectsOnlyGateways reports whether a target has pods, and all of them normalize paths as gateways do.
func (v *validator) selectsOnlyGateways(t *policy.Target) (some bool) {
	watch := v.coverage.input.proxies.Pods[v.cluster]
	if watch == nil {
		return false
	}
	for _, p := range watch.All() {
		if cmp.Or(t.Namespace, p.Namespace) != p.Namespace || !t.Selects(p.Labels) {
			continue
		}
		if w := (policy.Workload{Labels: p.Labels}); !w.Edge().StrictPaths {
			return false
		}
		some = true
	}
	return some
}
