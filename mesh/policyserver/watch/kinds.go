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
	// Controller is set only for routes, whose status has an entry for each parent and controller. Chancery writes the
	// entries that have this controller name and a parent of the kind ParentKind.
	Controller, ParentKind string
}

// istioVersions are API versions with identical fields. Istio has served v1 since 1.22.
var istioVersions = []string{"v1", "v1beta1"}

var istioKinds = []Kind{
	{Group: istio.Group, Kind: istio.KindAuthorization, Resource: "authorizationpolicies", Versions: istioVersions},
	{Group: istio.Group, Kind: istio.KindPeer, Resource: "peerauthentications", Versions: istioVersions},
	{Group: istio.Group, Kind: istio.KindRequest, Resource: "requestauthentications", Versions: istioVersions},
}

// Name returns the kind as policy.Ref.GroupKind does. Callbacks and the Reader's methods name kinds this way.
func (k *Kind) Name() string { return k.ref("", "").GroupKind() }

// ref returns the reference to an object of the kind. References to Istio's kinds have no group.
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
