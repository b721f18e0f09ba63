package watch

import (
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/istio"
)

// Kind describes a kind of policy object in the Kubernetes API.
type Kind struct {
	Group, Kind, Resource string
	// Versions are tried in this order.
	Versions []string
	// Controller is set for a route, whose status has an entry for each parent and controller. ParentKind is the kind
	// of the parents whose entries are ours.
	Controller, ParentKind string
}

// istioVersions have the same fields. Istio has served the first since 1.22.
var istioVersions = []string{"v1", "v1beta1"}

var istioKinds = []Kind{
	{Group: istio.Group, Kind: istio.KindAuthorization, Resource: "authorizationpolicies", Versions: istioVersions},
	{Group: istio.Group, Kind: istio.KindPeer, Resource: "peerauthentications", Versions: istioVersions},
	{Group: istio.Group, Kind: istio.KindRequest, Resource: "requestauthentications", Versions: istioVersions},
}

// Name returns the kind as policy.Ref.GroupKind does. Callbacks and the Reader's methods name kinds this way.
func (k *Kind) Name() string { return k.ref("", "").GroupKind() }

func (k *Kind) ref(namespace, name string) policy.Ref {
	ref := policy.Ref{Kind: k.Kind, Namespace: namespace, Name: name}
	if !k.isIstio() {
		ref.Group = k.Group
	}
	return ref
}

func (k *Kind) isIstio() bool { return k.Group == istio.Group }

func (k *Kind) isRoute() bool { return k.Controller != "" }

// resourceName identifies the resource in messages.
func (k *Kind) resourceName() string {
	if k.isIstio() {
		return k.Resource
	}
	return k.Resource + "." + k.Group
}

// manifests is the directory with the kind's RBAC rules.
func (k *Kind) manifests() string {
	if k.isIstio() {
		return "deploy/kubernetes/policy"
	}
	return "deploy/kubernetes/linkerd"
}
