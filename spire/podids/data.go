package podids

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// maxRendered bounds the output of a template. It is the longest SPIFFE ID.
const maxRendered = 2048

// Meta is the part of a pod's or a node's metadata that templates can use.
type Meta struct {
	Name, GenerateName, Namespace string
	UID                           types.UID
	Labels, Annotations           map[string]string
	OwnerReferences               []metav1.OwnerReference
}

// Spec is the part of a pod's spec that templates can use.
type Spec struct {
	ServiceAccountName, NodeName, Hostname, Subdomain string
	Containers                                        []Container
}

// Container is the part of a container that templates can use.
type Container struct{ Name, Image string }

// Node is a node as templates see it.
type Node struct {
	Meta Meta
	Spec corev1.NodeSpec
}

// Pod is a pod with its surroundings.
type Pod struct {
	Meta            Meta
	Spec            Spec
	NamespaceLabels map[string]string
	Node            *Node           // nil if it is not known
	Services        func() []string // the names of the Services that select it
}

// data is the argument of templates.
type data struct {
	TrustDomain, ClusterName, ClusterDomain string
	PodMeta, NodeMeta                       *Meta
	PodSpec                                 *Spec
	NodeSpec                                *corev1.NodeSpec
}

// errUnsupported marks a template that would work in SPIRE.
var errUnsupported = errors.New("is not supported")

// execute runs a template. If it fails at a field that only SPIRE provides, the error wraps errUnsupported.
func (d *data) execute(t boundedTemplate) (string, error) {
	if t.refused != nil {
		return "", t.refused
	}
	var out boundedText
	err := t.Execute(&out, d)
	if err == nil {
		return out.String(), nil
	}
	if field, ok := errors.AsType[missingField](t.trapped.Execute(new(boundedText), d)); ok {
		return "", fmt.Errorf("%s: %v %w", t.Name(), field, errUnsupported)
	}
	return "", err
}

// boundedText collects a template's output, up to maxRendered bytes.
type boundedText struct{ strings.Builder }

// Write appends p, or fails with errTooLong.
func (b *boundedText) Write(p []byte) (int, error) {
	if b.Len()+len(p) > maxRendered {
		return 0, errTooLong
	}
	return b.Builder.Write(p)
}

// matches reports whether the pod matches a workload selector, such as "k8s:pod-label:app:web". Only selectors that
// hold for all processes of a pod are supported.
func (p *Pod) matches(selector string) (bool, error) {
	kind, rest, _ := strings.Cut(selector, ":")
	if kind == "" || rest == "" {
		return false, fmt.Errorf("workloadSelectorTemplates: %.100q is not of the form TYPE:VALUE", selector)
	}
	key, value, _ := strings.Cut(rest, ":")
	label := func(all map[string]string) bool {
		name, want, _ := strings.Cut(value, ":")
		have, ok := all[name]
		return ok && have == want
	}
	owner := func(part func(metav1.OwnerReference) string) bool {
		return slices.ContainsFunc(p.Meta.OwnerReferences, func(o metav1.OwnerReference) bool {
			return o.Kind+":"+part(o) == value
		})
	}
	switch kind + ":" + key {
	case "k8s:ns":
		return value == p.Meta.Namespace, nil
	case "k8s:sa":
		return value == p.Spec.ServiceAccountName, nil
	case "k8s:pod-name":
		return value == p.Meta.Name, nil
	case "k8s:pod-uid":
		return value == string(p.Meta.UID), nil
	case "k8s:node-name":
		return value == p.Spec.NodeName, nil
	case "k8s:pod-label":
		return label(p.Meta.Labels), nil
	case "k8s:pod-owner":
		return owner(func(o metav1.OwnerReference) string { return o.Name }), nil
	case "k8s:pod-owner-uid":
		return owner(func(o metav1.OwnerReference) string { return string(o.UID) }), nil
	}
	return false, fmt.Errorf("workloadSelectorTemplates: the selector %.100q %w", kind+":"+key, errUnsupported)
}
